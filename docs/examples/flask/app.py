from flask import Flask, request
from keyquorum.flask import Keyquorum, browser, login_required

from users import check_password

app = Flask(__name__)
Keyquorum(app)


@app.post("/login")
def login():
    return {"user": browser.login(check_password(request.json.get("name"), request.json.get("password"))).id}


@app.get("/")
@login_required
def home():
    return {"hello": browser.user().id}


@app.post("/logout")
def logout():
    return {"ended": browser.logout().sessions}
