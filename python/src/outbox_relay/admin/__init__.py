"""What the console and the command line share. It needs psycopg, but no web framework, and is no public interface."""
