"""Amazon SQS as moto emulates it, with signature checks, behind a gateway that enforces the limits that moto does not."""

import http.client
import json
import re
import signal
import uuid
from contextlib import closing, contextmanager

import boto3
import botocore.config

from harness import processes, virtualenvs
from harness.destinations import Destination, Record
from harness.receiver import Receiver
from harness.waiting import wait_until

REGION = "eu-west-1"
ACCOUNT = "123456789012"
MAX_SIZE = 1 << 20
TEXT = re.compile("[\t\n\r -\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]+")
ATTRIBUTE_NAME = re.compile(r"(?!aws\.|amazon\.)[\w-]+(\.[\w-]+)*", re.ASCII | re.IGNORECASE)
FIFO_ID = re.compile("[!-~]{1,128}")


def policy(*actions):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": "*"}]})


class Moto:
    def __init__(self, directory, version="5.2.7"):
        python = virtualenvs.python_with([f"moto[iam,sqs,sts]=={version}", "flask", "flask-cors"])
        self.port = processes.free_port()
        # The three calls that create the first key are not checked.
        environment = processes.environment(PYTHONPATH="", INITIAL_NO_AUTH_ACTION_COUNT="3")
        self.process = processes.start([str(python), "-m", "moto.server", "-H", "127.0.0.1", "-p", str(self.port)],
                                       directory / "moto.log", environment)
        self.admin = ("none", "none")
        wait_until(self._listens)
        self.admin = self.create_user("*")

    def _listens(self):
        assert self.process.poll() is None, "moto has exited: see moto.log"
        with closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            try:
                return connection.connect() is None
            except ConnectionError:
                return False

    def client(self, service):
        return boto3.client(service, REGION, endpoint_url=f"http://127.0.0.1:{self.port}", aws_access_key_id=self.admin[0],
                            aws_secret_access_key=self.admin[1], config=botocore.config.Config(proxies={}))

    def create_user(self, *actions):
        """Its access key ID and secret."""
        iam, name = self.client("iam"), uuid.uuid4().hex
        iam.create_user(UserName=name)
        iam.put_user_policy(UserName=name, PolicyName="allowed", PolicyDocument=policy(*actions))
        key = iam.create_access_key(UserName=name)["AccessKey"]
        return key["AccessKeyId"], key["SecretAccessKey"]

    def assume_role(self):
        """Temporary keys, in the format of credential_process, without their expiration."""
        iam, name = self.client("iam"), uuid.uuid4().hex
        trust = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"}]}
        role = iam.create_role(RoleName=name, AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
        iam.put_role_policy(RoleName=name, PolicyName="allowed", PolicyDocument=policy("sqs:*"))
        keys = self.client("sts").assume_role(RoleArn=role, RoleSessionName="relay")["Credentials"]
        return {"Version": 1} | {name: keys[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")}

    def close(self):
        processes.end(self.process, signal.SIGKILL)


def error(status, code, message="scripted"):
    return status, {}, json.dumps({"__type": f"com.amazonaws.sqs#{code}", "message": message}).encode()


def attributes_of(message):
    return {name: value["StringValue"] for name, value in message["MessageAttributes"].items()}


def violations(request):
    """The documented limits of SendMessageBatch that moto accepts anyway."""
    size = 0
    for entry in request.json.get("Entries", ()):
        attributes = attributes_of(entry)
        size += sum(len(text.encode()) for text in (entry["MessageBody"], *attributes, *attributes.values()))
        size += len("String") * len(attributes)
        if len(attributes) > 10:
            yield "more than ten attributes"
        yield from (f"attribute name {name!r}" for name in attributes if not ATTRIBUTE_NAME.fullmatch(name))
        yield from (f"text {text[:50]!r}" for text in (entry["MessageBody"], *attributes.values()) if not TEXT.fullmatch(text))
        for name in ("MessageGroupId", "MessageDeduplicationId"):
            if bool(FIFO_ID.fullmatch(entry.get(name, ""))) != request.json["QueueUrl"].endswith(".fifo"):
                yield f"{name} {entry.get(name)!r}"
    if size > MAX_SIZE:
        yield f"{size} bytes"


class Sqs(Destination):
    """script(request) may return an answer, as for a Receiver, instead of moto's."""

    protocol = "sqs"
    login_error = "SignatureDoesNotMatch"
    suffix = "-other"
    events_per_key = 2      # moto's time per message grows with the length of the queue
    answers_within = 10     # it works through all requests on one core, also those that the client has abandoned

    def __init__(self, moto, fifo=True, certificate=None):
        self.moto, self.process, self.client = moto, moto.process, moto.client("sqs")
        self.user, self.password = moto.create_user("sqs:GetQueueUrl", "sqs:SendMessage", "sqs:SendMessageBatch")
        self.keeps_order = fifo
        stem, ending = f"events-{uuid.uuid4().hex}", ".fifo" * fifo
        self.route, self.other_route, self.routing_key = (stem + part + ending for part in ("", self.suffix, "{headers.suffix}"))
        self.create_queue(self.route)
        self.violations, self.script = [], lambda request: None
        self.gateway = Receiver(certificate)
        self.gateway.answer = self._answer

    def server_options(self):
        return {"region": REGION, "endpoint": self.gateway.url}

    def create_queue(self, name, **attributes):
        self.client.create_queue(QueueName=name, Attributes=attributes | ({"FifoQueue": "true"} if name.endswith(".fifo") else {}))

    def _answer(self, request):
        self.violations += violations(request)
        return self.script(request) or self.forward(request)

    def forward(self, request):
        with closing(http.client.HTTPConnection("127.0.0.1", self.moto.port)) as connection:
            connection.request("POST", request.path, request.body, request.headers)
            response = connection.getresponse()
            return response.status, {}, response.read()

    def batches(self):
        return [request for request in self.gateway.requests if "Entries" in request.json]

    def read(self, route):
        """Empties the queue. A FIFO queue holds back a group until its last messages are deleted."""
        url, records = self.client.get_queue_url(QueueName=route)["QueueUrl"], []
        while messages := self.client.receive_message(QueueUrl=url, MaxNumberOfMessages=10, AttributeNames=["All"],
                                                      MessageAttributeNames=["All"]).get("Messages"):
            records += [Record(each["Body"].encode(), attributes_of(each), each["Attributes"].get("MessageGroupId"))
                        for each in messages]
            self.client.delete_message_batch(QueueUrl=url, Entries=[
                {"Id": str(number), "ReceiptHandle": each["ReceiptHandle"]} for number, each in enumerate(messages)])
        return records

    @contextmanager
    def down(self):
        """moto stores nothing on disk, so the gateway drops the connections instead."""
        self.script = lambda request: lambda connection: None
        yield
        self.script = lambda request: None

    @contextmanager
    def rejecting(self, route):
        yield
        self.create_queue(route)

    def close(self):
        self.gateway.close()
        assert self.violations == []
