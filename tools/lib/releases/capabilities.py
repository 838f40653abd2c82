"""Finds out which capabilities the two ends of a connection announce to each other."""

from collections import defaultdict
from collections.abc import Iterator

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from raw_http2 import DATA, PREFACE
from tcp_proxy import Fault, Stream

SMALL_BYTES = 500
# The fields that the former release reads, by their numbers from the outermost message inwards. They do not come from
# Protos, so that a field is also missed if it has been deleted there.
Fields = dict[tuple[int, ...], str]
SESSION_FIELDS: Fields = {
    (6, 29): "Hello.takes_fine_deltas",
    (6, 33): "Hello.takes_paths",
    (6, 62): "Hello.takes_long_lists",
    (6, 63): "Hello.takes_word_frames",
    (6, 68): "Hello.takes_deflate_frames",
    (6, 69): "Hello.takes_held_pieces",
    (6, 72): "Hello.takes_xxh3_signatures",
    (6, 30, 4): "PullRequest.takes_dense_frames",
    (6, 30, 5): "PullRequest.takes_long_lists",
    (6, 30, 12): "PullRequest.takes_word_frames",
    (6, 30, 13): "PullRequest.takes_deflate_frames",
    (6, 30, 14): "PullRequest.takes_held_pieces",
}


class Recording(Fault):
    """Records what passes a proxy."""

    def __init__(self) -> None:
        self._recorded: defaultdict[Stream, bytearray] = defaultdict(bytearray)

    def filter(self, stream: Stream, data: bytes) -> bytes:
        self._recorded[stream] += data
        return data

    def found(self, fields: Fields) -> set[tuple[str, str]]:
        """Each of these fields that has been set, with the end that has set it."""
        return {
            ("server" if stream.is_reply else "client", name)
            for stream, message in self._messages()
            for path, name in fields.items()
            if _is_set(message, path)
        }

    def bulk_bytes(self) -> int:
        """The bytes of all messages but heartbeats and other small ones, whose number depends on the time."""
        return sum(len(message) for _, message in self._messages() if len(message) > SMALL_BYTES)

    def _messages(self) -> list[tuple[Stream, bytes]]:
        return [(stream, each) for stream, data in list(self._recorded.items()) for each in _split(bytes(data))]


def _split(data: bytes) -> Iterator[bytes]:
    """The gRPC messages in one direction of an HTTP/2 connection."""
    bodies: defaultdict[bytes, bytes] = defaultdict(bytes)
    data = data.removeprefix(PREFACE)
    while len(data) >= 9:
        end = 9 + int.from_bytes(data[:3], "big")
        if data[3] == DATA:
            bodies[data[5:9]] += data[9:end]
        data = data[end:]
    for body in bodies.values():
        while body:
            end = 5 + int.from_bytes(body[1:5], "big")
            yield body[5:end]
            body = body[end:]


def _is_set(value: object, path: tuple[int, ...]) -> bool:
    if not path or not isinstance(value, bytes):
        return not path and value == 1
    try:
        fields = UnknownFieldSet(Empty.FromString(value))
    except DecodeError:
        return False  # In the messages of another call, this field has plain bytes.
    return any(_is_set(each.data, path[1:]) for each in fields if each.field_number == path[0])
