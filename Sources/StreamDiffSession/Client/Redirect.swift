package import StreamDiffTransport
package import StreamDiffWire

/// A follower's answer to a call that only the leader can serve. `keyvalue.proto` specifies the metadata.
package struct Redirect: Hashable, Sendable {
  package static let leaderField = RPCError.leaderField
  package static let groupField = "streamdiff-group"
  /// Names a forced group that must not answer in place of the one in `groupField`.
  package static let avoidedGroupField: String = "streamdiff-avoided-group"
  /// Asks a follower to redirect a call instead of forwarding it.
  package static let request = HeaderField("streamdiff-redirect", "yes")
  /// Names a leader that the client cannot reach, so that a follower relays the call instead of redirecting it.
  package static let relayField: String = "streamdiff-relay"
  static let relayToAny: HeaderField = HeaderField(relayField, "yes")

  package let leader: ServerAddress
  /// `nil` if the follower has not named its group.
  package let group: String?

  init(leader: ServerAddress, group: String) {
    self.leader = leader
    self.group = group
  }

  /// - Returns: `nil` for any other error.
  package init?(_ error: RPCError) {
    guard case .status(let status, let trailers) = error, status.code == .failedPrecondition,
      let address = trailers[Self.leaderField].flatMap(ServerAddress.init), address.port > 0
    else { return nil }
    leader = address
    group = trailers[Self.groupField]
  }

  package func isRelayRequested(by metadata: Metadata) -> Bool {
    // A proxy may have joined several values with commas.
    metadata.all(Self.relayField).flatMap { $0.split { $0 == "," || $0 == " " } }.contains {
      $0 == Self.relayToAny.value || ServerAddress($0) == leader
    }
  }

  /// Metadata for calls to the leader. A member of another group that now has its address refuses them.
  package var metadata: Metadata {
    Metadata(fields: [Self.request] + (group.map { [HeaderField(Self.groupField, $0)] } ?? []))
  }
}
