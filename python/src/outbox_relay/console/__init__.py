"""Server-rendered pages over the extension's views. The console has no rights of its own: each request runs as its user's role."""

from outbox_relay.console.app import Settings, create_app, serve

__all__ = ["Settings", "create_app", "serve"]
