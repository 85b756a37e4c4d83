from django.contrib.auth.models import User
from django.tasks import task


@task
def send_welcome(user_id: int) -> None:
    print(f"sending to {User.objects.get(pk=user_id).email}")
