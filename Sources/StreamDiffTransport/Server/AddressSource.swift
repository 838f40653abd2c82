package import StreamDiffWire

/// Tells clients where else they can reach the server's group, in the first metadata of each response. `group.proto` specifies
/// the field. Both functions run on event loops.
package struct AddressSource: Sendable {
  package static let field: String = "streamdiff-addresses"
  package static let request: HeaderField = HeaderField(field, "yes")

  /// Refuses a call that is meant for another group.
  let refusal: @Sendable (GRPCRequestHead) -> RPCError?
  /// Returns `nil` while the server's list may be out of date.
  let list: @Sendable () -> String?

  package init(
    refusal: @escaping @Sendable (GRPCRequestHead) -> RPCError?, list: @escaping @Sendable () -> String?
  ) {
    self.refusal = refusal
    self.list = list
  }
}

extension ServerConnection {
  /// Comes before the check of roles. A client would take a denial by another group for the answer of its own.
  func refusalOfGroup(in head: GRPCRequestHead) -> RPCError? {
    guard head.metadata[AddressSource.field] != nil, caller.identity != nil else { return nil }
    return shared.router.addresses?.refusal(head)
  }

  /// Adds the group's addresses to the head of a response, if the caller has asked for them and may make the call.
  func addingAddresses(to head: [HeaderField], of call: ServerCall) -> [HeaderField] {
    guard call.head.metadata[AddressSource.field] != nil, call.admission.pending == nil,
      let list = shared.router.addresses?.list()
    else { return head }
    return head + [HeaderField(AddressSource.field, list)]
  }
}
