import json

from django import forms
from django.contrib.auth.models import User
from django.db import transaction
from django.http import Http404, HttpRequest, JsonResponse
from django.tasks.exceptions import TaskResultDoesNotExist
from django.urls import path
from django.views.decorators.http import require_POST

from .tasks import send_welcome


@require_POST
def sign_up(request: HttpRequest) -> JsonResponse:
    try:
        email = forms.EmailField(max_length=150).clean(json.loads(request.body)["email"])
    except (ValueError, KeyError, TypeError, forms.ValidationError):
        return JsonResponse({"error": "expected JSON with a valid email"}, status=400)
    with transaction.atomic():
        user, created = User.objects.get_or_create(username=email, email=email)
        if not created:
            return JsonResponse({"error": "already signed up"}, status=409)
        return JsonResponse({"id": send_welcome.enqueue(user.pk).id}, status=202)


def show_job(request: HttpRequest, id: str) -> JsonResponse:
    try:
        return JsonResponse({"state": send_welcome.get_result(id).status})
    except TaskResultDoesNotExist:
        raise Http404 from None


urlpatterns = [path("signups", sign_up), path("jobs/<id>", show_job)]
