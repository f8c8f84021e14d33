from types import SimpleNamespace

from rest_framework.authentication import BaseAuthentication


class HeaderAuthentication(BaseAuthentication):
    """As with Plane's API keys, the user is known only inside the view."""

    def authenticate(self, request):
        return SimpleNamespace(pk=request.headers["X-User"]), None
