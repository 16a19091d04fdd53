"""The conformance suite's application for FastAPI: python3 fastapi_app.py PORT."""

import signal
import sys

import uvicorn
from fastapi import Depends, FastAPI, WebSocket
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import JSONResponse, StreamingResponse

import shared
from keyquorum import Client
from keyquorum.fastapi import (
    Middleware, allow_grace, bound_user, current_browser, optional_user, recent_user, refuse_grace, required_user,
)

client = Client()
app = FastAPI()
app.add_middleware(Middleware, client=client)


@app.get("/csrf")
async def csrf():
    return {"token": ""}


@app.get("/public")
async def public(user=Depends(optional_user)):
    return shared.describe(user) if user else {"user": None}


@app.get("/me")
@app.get("/strict", dependencies=[Depends(refuse_grace)])
@app.post("/search", dependencies=[Depends(allow_grace)])
@app.get("/recent", dependencies=[Depends(recent_user(shared.RECENT))])
@app.get("/bound", dependencies=[Depends(bound_user)])
async def me(user=Depends(required_user)):
    return JSONResponse(shared.describe(user), headers=shared.CACHE_HEADERS)


@app.get("/slow")
async def slow(gate: str, user=Depends(required_user)):
    await run_in_threadpool(shared.pass_gate, gate)
    return await me(user)


@app.post("/login")
async def login(user: str = "", remember: bool = True, ttl: str = "", gate: str = "", browser=Depends(current_browser)):
    claims = shared.claims_of(user, gate)
    return shared.describe(
        await browser.alogin(user, lambda: run_in_threadpool(claims), remember=remember, ttl=shared.ttl(ttl))
    )


@app.post("/logout")
async def logout(browser=Depends(current_browser)):
    return shared.count(await browser.alogout())


@app.post("/password")
def password(user=Depends(required_user), browser=Depends(current_browser)):
    return shared.describe(browser.restart_login(user.id, shared.claims_of(user.id)))


@app.post("/role")
async def role(user: str, role: str, push: bool = False):
    shared.roles[user] = role
    return shared.count(await client.aset_claims(user, {"role": role})) if push else {}


@app.get("/devices")
async def devices(browser=Depends(current_browser)):
    return shared.describe_devices(await browser.adevices())


@app.post("/devices/end")
async def end(session: str = "", browser=Depends(current_browser)):
    await browser.aend_session(session)
    return {}


@app.post("/devices/end-others")
async def end_others(browser=Depends(current_browser)):
    await browser.aend_other_sessions()
    return {}


@app.get("/events")
async def events(browser=Depends(current_browser)):
    watch = await browser.awatch()

    async def stream():
        with watch:
            yield "data: open\n\n"
            await watch.await_end()

    return StreamingResponse(stream(), media_type="text/event-stream")


@app.websocket("/socket")
async def socket(websocket: WebSocket, browser=Depends(current_browser)):
    with await browser.awatch() as watch:
        await websocket.accept()
        while not (end := await watch.await_end(timeout=1)):
            await websocket.send_text("tick")
        await websocket.close(1008 if end == "ended" else 1013)


class Server(uvicorn.Server):
    def handle_exit(self, *_):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)  # uvicorn would wait for the event streams
        signal.raise_signal(signal.SIGTERM)


if __name__ == "__main__":
    Server(uvicorn.Config(app, host="127.0.0.1", port=int(sys.argv[1]), log_level="warning")).run()
