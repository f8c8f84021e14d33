"""A SQLAlchemy application with the manual's recipe. See docs/initiator_recipes.py for what it must write."""

import os
import runpy
import sys
from concurrent.futures import ThreadPoolExecutor

from sqlalchemy import create_engine, delete, text, update
from sqlalchemy.ext.automap import automap_base
from sqlalchemy.orm import Session

user_id = runpy.run_path("recipe.py")["user_id"]
rounds, title, *users = sys.argv[1:]
engine = create_engine(os.environ["DATABASE_URL"])
Base = automap_base()
Base.prepare(autoload_with=engine)
Issue = Base.classes.issues


def write(user):
    user_id.set(user)
    for _ in range(int(rounds)):
        with Session(engine) as session, session.begin():
            session.add_all(Issue(author=user, title=title) for _ in range(3))
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.execute(update(Issue).filter_by(author=user).values(title=title * 2))
            connection.execute(text(f"UPDATE issues SET title = '' WHERE author = $${user}$$"))
            connection.execute(delete(Issue).filter_by(author=user))


with ThreadPoolExecutor(len(users)) as threads:
    list(threads.map(write, users))
