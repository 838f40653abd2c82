import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A request of `Rollout.Retry`.
package struct RetryRequest: WireMessage {
  package var keyspace: String
  package var selection: RetrySelection
  /// Identifies the command across repeated calls; 0 for none.
  package var id: UInt64

  package init(keyspace: String, _ selection: RetrySelection, id: UInt64) {
    self.keyspace = keyspace
    self.selection = selection
    self.id = id
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(
      bytes, amplification: HeldReport.amplification, streamdiff__v1__retry_request__unpack
    ) {
      message throws(WireError) in
      let channel = try ProtoCoding.reportText(message.channel, "channel", VersionTag.maximumBytes)
      let selection = RetrySelection(
        names: Set(try machineNames(message.names, count: message.n_names)),
        channel: message.has_channel != 0 ? channel : nil)
      return Self(keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), selection, id: message.id)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__RetryRequest(), streamdiff__v1__retry_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.n_names = selection.names.count
      $0.names = $1.strings(selection.names.sorted())
      $0.has_channel = selection.channel == nil ? 0 : 1
      $0.channel = $1.string(selection.channel ?? "")
      $0.id = id
    }
  }
}

package struct RetryResponse: WireMessage {
  package var outcome: RetrySelection.Outcome

  package init(_ outcome: RetrySelection.Outcome) { self.outcome = outcome }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    outcome = try ProtoCoding.decode(
      bytes, amplification: HeldReport.amplification, streamdiff__v1__retry_response__unpack
    ) {
      message throws(WireError) in
      var outcome = RetrySelection.Outcome()
      outcome.asked = try RetrySelection.Machines(message.asked)
      outcome.singlePulls = try RetrySelection.Machines(message.single_pulls)
      outcome.offline = Int(message.offline)
      outcome.unknownNames = try machineNames(message.unknown, count: message.n_unknown)
      return outcome
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__RetryResponse(), streamdiff__v1__retry_response__init) {
      $0.asked = outcome.asked.encoded(in: &$1)
      $0.single_pulls = outcome.singlePulls.encoded(in: &$1)
      $0.offline = UInt32(clamping: outcome.offline)
      $0.n_unknown = outcome.unknownNames.count
      $0.unknown = $1.strings(outcome.unknownNames)
    }
  }
}

extension RetrySelection.Machines {
  fileprivate init(_ pointer: UnsafeMutablePointer<Streamdiff__V1__RetryResponse__Machines>?)
    throws(WireError)
  {
    self.init()
    guard let message = pointer?.pointee else { return }
    count = Int(message.count)
    names = try machineNames(message.names, count: message.n_names)
  }

  fileprivate func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<
    Streamdiff__V1__RetryResponse__Machines
  > {
    arena.message(streamdiff__v1__retry_response__machines__init) {
      $0.count = UInt32(clamping: count)
      $0.n_names = names.count
      $0.names = $1.strings(names)
    }
  }
}
