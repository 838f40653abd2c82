import NIOCore
import StreamDiffCore
package import StreamDiffWire

/// Tells clients which group the server belongs to, and where else they can reach it, in the first metadata of each response.
/// `group.proto` specifies the fields. All functions run on event loops.
package struct AddressSource: Sendable {
  package static let field: String = "streamdiff-addresses"
  package static let request: HeaderField = HeaderField(field, "yes")

  /// Refuses a call that is meant for another group, or for a successor.
  let refusal: @Sendable (GRPCRequestHead) -> RPCError?
  /// Returns `nil` while the server's list may be out of date.
  let list: @Sendable () -> String?
  /// Returns the metadata of `GroupStanding`; none for a single server.
  let standing: @Sendable () -> [HeaderField]

  package init(
    refusal: @escaping @Sendable (GRPCRequestHead) -> RPCError?, list: @escaping @Sendable () -> String?,
    standing: @escaping @Sendable () -> [HeaderField]
  ) {
    self.standing = standing
    self.refusal = refusal
    self.list = list
  }
}

extension ServerConnection {
  /// Comes before the check of roles. A client would take a denial by another group, or by an empty member, for the answer
  /// of its own group.
  func refusalOfGroup(in head: GRPCRequestHead) -> RPCError? {
    guard caller.identity != nil || shared.access == nil else { return nil }
    if let refusal = shared.router.addresses?.refusal(head) { return refusal }
    guard shared.access?.credentials.awaitsGrants == true, caller.isUnknownToken else { return nil }
    let status = shared.router.otherwise?() ?? GRPCStatus(.unavailable, "this member has no tokens yet")
    return .status(status, trailers: RPCError.notApplied)
  }

  /// Adds the group's standing to the head of a response or a refusal, if the caller has asked for it.
  func addingStanding(to head: [HeaderField], for request: GRPCRequestHead) -> [HeaderField] {
    request.metadata[GroupStanding.field] == nil ? head : head + (shared.router.addresses?.standing() ?? [])
  }

  /// Adds the group's addresses to the head of a response, if the caller has asked for them and may make the call.
  func addingAddresses(to head: [HeaderField], of call: ServerCall) -> [HeaderField] {
    let head = addingStanding(to: head, for: call.head)
    guard call.head.metadata[AddressSource.field] != nil, call.admission.pending == nil,
      let list = shared.router.addresses?.list()
    else { return head }
    return head + [HeaderField(AddressSource.field, list)]
  }
}

extension RPCServer {
  /// Ends the open calls of all methods but some. Their connections stay open.
  package func endCalls(with error: RPCError, except isExempt: @escaping @Sendable (_ path: String) -> Bool) {
    for connection in shared.connections {
      shared.queue(for: connection.eventLoop).post {
        for call in connection.value.calls.values where !isExempt(call.head.path) {
          connection.value.end(call, error.status, error.trailers)
        }
      }
    }
  }
}
