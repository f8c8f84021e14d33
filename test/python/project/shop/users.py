import json

from django.contrib.auth.models import User
from django.test import Client
from rest_framework.authtoken.models import Token


def print_credentials(count):
    """Creates users, each with a session and a token."""
    def create(name):
        user, client = User.objects.create(username=name), Client()
        client.force_login(user)
        return {"id": str(user.pk), "session": client.session.session_key, "token": Token.objects.create(user=user).key}

    print(json.dumps([create(f"user-{number}") for number in range(count)]))
