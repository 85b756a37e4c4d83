import os
from email.message import EmailMessage
from pathlib import Path

from millpond import Millpond, current_job

HERE = Path(__file__).parent
database = os.environ.get("DATABASE_URL")
app = Millpond(database=database) if database else Millpond(data_dir=HERE / "data")


@app.task(queue="emails", expire_in=60, rate_limit={"max": 10, "per": 1})
def send_welcome(address: str) -> str:
    message = EmailMessage()
    message["To"], message["Subject"] = address, "Welcome"
    message.set_content("Thanks for signing up.")
    # Named after the job, so that a second attempt does not write a second email.
    path = HERE / "outbox" / f"{current_job().id}.eml"
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(bytes(message))
    return path.name
