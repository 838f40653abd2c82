import StreamDiffCore
import StreamDiffWire

/// Where a single write goes, and what identifies it if it is sent again.
struct WriteTarget: Sendable {
  /// The methods of `KeyValue` that write.
  enum Method: String {
    case put = "Put"
    case putExpiring = "PutExpiring"
    case delete = "Delete"
    case expire = "Expire"
    case expireIf = "ExpireIf"
  }

  var keyspace: KeyspaceName
  let session: SessionID?
  let ordinal: Ordinal
  /// The method under which the call is forwarded if this member no longer leads.
  let method: Method

  init(_ keyspace: String, _ session: SessionID?, _ ordinal: Ordinal, _ method: Method) throws(GRPCStatus) {
    self.keyspace = try KeyValueService.keyspace(keyspace)
    guard (session == nil) == (ordinal == .zero) else {
      throw GRPCStatus(
        .invalidArgument, session == nil ? "an ordinal without a session" : "a session without an ordinal")
    }
    self.session = session
    self.ordinal = session == nil ? Ordinal(1) : ordinal
    self.method = method
  }

  func batch(of operation: Operation) throws(OperationError) -> OperationBatch {
    OperationBatch(
      keyspace: keyspace, kind: .plain, session: session, firstOrdinal: ordinal,
      operations: try EncodedOperations([operation]))
  }
}
