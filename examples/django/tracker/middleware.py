from collections.abc import Callable

from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse

View = Callable[[HttpRequest], HttpResponse]


def initiator(get_response: View) -> View:
    """Names the user in the request's events. The setting ends with the transaction, so it is safe with PgBouncer."""
    def middleware(request: HttpRequest) -> HttpResponse:
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("SELECT set_config('tracker.user_id', %s, true)", [str(request.user.pk or "")])
            response = get_response(request)
            if response.status_code >= 500:     # Django has already turned the exception into a response
                transaction.set_rollback(True)
            return response

    return middleware
