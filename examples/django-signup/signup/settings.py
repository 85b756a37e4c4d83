import os
from pathlib import Path

BASE_DIR = Path(__file__).parents[1]
SECRET_KEY = "only for this example"
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
ROOT_URLCONF = "signup.urls"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "millpond.django", "signup"]

options: dict[str, object] = {}
if name := os.environ.get("PGDATABASE"):
    DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": name}}
else:
    DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": str(BASE_DIR / "db.sqlite3")}}
    options = {"data_dir": BASE_DIR / "data", "enqueue_on_commit": True}

options["queue_options"] = {"default": {"retry_limit": 5}}
TASKS = {"default": {"BACKEND": "millpond.django.MillpondBackend", "OPTIONS": options}}
