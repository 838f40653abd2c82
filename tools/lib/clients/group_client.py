"""A client of a group on connections that stay open: what it measures is the group, and not the start of a program."""

import grpc


class GroupClient:
    """One call at a time, at the replica that it takes for the leader."""

    # A replica that was killed is tried again soon after its start.
    OPTIONS = [(f"grpc.{name}_reconnect_backoff_ms", 100) for name in ("initial", "min", "max")]

    def __init__(self, replicas, modules, first=0, redirects=True):
        """`modules`: what `streamdiff_grpc.stubs` returned. `first`: the replica to begin with."""
        # Without this, a follower forwards the call.
        self.metadata = [("streamdiff-redirect", "yes")] if redirects else []
        self.messages, service = modules
        self.stubs = {
            replica.address: service.KeyValueStub(grpc.insecure_channel(replica.address, self.OPTIONS)) for replica in replicas
        }
        self.target = list(self.stubs)[first % len(self.stubs)]
        # Whether the last answer named a leader: the next call need not wait.
        self.was_redirected = False

    def put(self, key, value, **options):
        return self._call("Put", self.messages.PutRequest(key=key, value=value), **options)

    def get(self, key, **options):
        return self._call("Get", self.messages.GetRequest(key=key), **options)

    def turn(self) -> None:
        """Sends the next call to the next replica."""
        addresses = list(self.stubs)
        self.target = addresses[(addresses.index(self.target) + 1) % len(addresses)]

    def _call(self, method, request, timeout=2):
        """One attempt. After a failure the next one goes to the leader that the replica named, or to the next replica."""
        self.was_redirected = False
        try:
            return getattr(self.stubs[self.target], method)(request, timeout=timeout, metadata=self.metadata)
        except grpc.RpcError as error:
            named = dict(error.trailing_metadata() or ()).get("streamdiff-leader")
            self.was_redirected = named in self.stubs
            if self.was_redirected:
                self.target = named
            else:
                self.turn()
            raise
