import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

extension Hello {
  /// Only a repair may name any hidden keyspace. Clients may copy `NAME@deadlines`.
  func checkKeyspace() throws(GRPCStatus) {
    let isRepair = mark > .zero && role == .receiver && !awaitsTurn
    guard keyspace.isHidden, !isRepair else { return }
    guard keyspace.deadlinesOwner != nil else {
      throw GRPCStatus(.invalidArgument, "keyspace \"\(keyspace)\": 1 to 128 of A-Z a-z 0-9 . _ -")
    }
    guard kind != .directory, publish?.needsVersions != true, !awaitsTurn, !carriesDeadlines else {
      throw GRPCStatus(
        .invalidArgument, "\(keyspace) is a plain keyspace without versions, turns or deadlines of its own")
    }
  }
}

extension ReceiverOptions {
  /// Makes these the options of a server that receives a push or a comparison.
  /// - Parameter replica: `nil` for a snapshot, whose keys never expire.
  mutating func agreeOnDeadlines(with hello: Hello, expiringOn replica: Replica?) {
    common.carriesDeadlines = hello.carriesDeadlines
    expiresKeys = replica?.store.controls.letsKeysExpire(in: hello.governingKeyspace) ?? false
    if let replica { clock = { replica.expiryTime } }
  }
}
