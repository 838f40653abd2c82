import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A request of `Rollout.Forget`.
package struct ForgetRequest: WireMessage {
  package var keyspace: String
  package var selection: ReportSelection
  package var isLocal: Bool = false

  package init(keyspace: String, _ selection: ReportSelection) {
    (self.keyspace, self.selection) = (keyspace, selection)
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(
      bytes, amplification: HeldReport.amplification, streamdiff__v1__forget_request__unpack
    ) { message throws(WireError) in
      let names = try machineNames(message.names, count: message.n_names)
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"),
        ReportSelection(names: Set(names), isSilent: message.silent != 0))
      request.isLocal = message.local != 0
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ForgetRequest(), streamdiff__v1__forget_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.n_names = selection.names.count
      $0.names = $1.strings(selection.names.sorted())
      $0.silent = selection.isSilent ? 1 : 0
      $0.local = isLocal ? 1 : 0
    }
  }
}

package struct ForgetResponse: WireMessage {
  package var outcome: ReportSelection.Outcome

  package init(_ outcome: ReportSelection.Outcome) { self.outcome = outcome }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    outcome = try ProtoCoding.decode(
      bytes, amplification: HeldReport.amplification, streamdiff__v1__forget_response__unpack
    ) { message throws(WireError) in
      var outcome = ReportSelection.Outcome()
      (outcome.machines, outcome.live) = (Int(message.machines), Int(message.live))
      outcome.unknownNames = try machineNames(message.unknown, count: message.n_unknown)
      return outcome
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ForgetResponse(), streamdiff__v1__forget_response__init)
    {
      $0.machines = UInt32(clamping: outcome.machines)
      $0.live = UInt32(clamping: outcome.live)
      $0.n_unknown = outcome.unknownNames.count
      $0.unknown = $1.strings(outcome.unknownNames)
    }
  }
}

func machineNames(_ names: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?, count: Int)
  throws(WireError) -> [String]
{
  guard count <= RolloutLimits.forgottenNames else {
    throw WireError(.malformed, "a request names at most \(RolloutLimits.forgottenNames) machines")
  }
  return try Array(names, count: count).map { name throws(WireError) in
    let text = try ProtoCoding.string(name, "names")
    guard !text.utf8.contains(0) else { throw WireError(.malformed, "a machine's name has no NUL") }
    return text
  }
}
