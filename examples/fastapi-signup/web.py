from datetime import timedelta
from uuid import UUID

from fastapi import FastAPI, HTTPException
from millpond import MillpondError
from pydantic import BaseModel, Field
from tasks import send_welcome

api = FastAPI()


class Signup(BaseModel):
    email: str = Field(pattern=r"^[!-~]+@[!-~]+$", max_length=254)


@api.post("/signups", status_code=202)
async def sign_up(signup: Signup) -> dict[str, str]:
    once = send_welcome.using(dedup_key=signup.email, dedup_window=timedelta(days=1))
    return {"id": (await once.aenqueue(signup.email)).id}


@api.get("/jobs/{id}")
async def show_job(id: UUID) -> dict[str, str]:
    try:
        return {"state": (await send_welcome.job(id).aget()).state}
    except MillpondError as error:
        if error.status == 404:
            raise HTTPException(404) from None
        raise
