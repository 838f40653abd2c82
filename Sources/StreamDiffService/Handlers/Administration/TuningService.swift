import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Tuning`: tunables read and changed while the server runs.
struct TuningService: Sendable {
  static let name = "streamdiff.v1.Tuning"

  let tuning: ServerTuning
  let pool: ReadPool
  let node: NodeID

  var router: RPCRouter { RPCRouter(["/\(Self.name)/Get": .unary(get), "/\(Self.name)/Set": .unary(set)]) }

  @Sendable private func get(_ call: UnaryCall) {
    do {
      let request = try GetTuningRequest(decoding: call.request)
      call.respond(response(tuning.table, try Self.peer(request.peer)).encode())
    } catch {
      call.fail(Self.status(error))
    }
  }

  /// Runs on a thread that may block, since it may write the file.
  @Sendable private func set(_ call: UnaryCall) {
    do {
      let request = try SetTuningRequest(decoding: call.request)
      let change = try TuningChange(
        peer: try Self.peer(request.peer), settings: request.settings, reset: request.reset)
      let isTaken = pool.submit {
        do {
          let reached = try tuning.apply(change, isPersistent: request.isPersistent, caller: call.peer)
          var response = self.response(tuning.table, change.peer)
          response.sessions = UInt32(clamping: reached)
          call.respond(response.encode())
        } catch {
          call.fail(Self.status(error))
        }
      }
      guard isTaken else { throw GRPCStatus(.resourceExhausted, "too many calls wait: try again later") }
    } catch {
      call.fail(Self.status(error))
    }
  }

  /// - Returns: `nil` for all peers.
  private static func peer(_ text: String) throws(TunableError) -> TuningPeer? {
    text.isEmpty ? nil : try TuningPeer(text)
  }

  private func response(_ table: TuningTable, _ peer: TuningPeer?) -> TuningResponse {
    let settings = table.settings(for: peer)
    var response = TuningResponse(
      settings: Tunable.allCases.map { Setting(name: $0.rawValue, value: settings.text(of: $0)) })
    response.nodeID = node.rawValue
    if peer == nil {
      response.peers = table.peers.map { .init(peer: $0.description, settings: table.settings(setFor: $0)) }
    }
    return response
  }

  private static func status(_ error: any Error) -> GRPCStatus {
    switch error {
    case let error as TunableError: GRPCStatus(.invalidArgument, printable(error.detail.utf8))
    // The file was edited since and has a mistake: the caller's arguments are not at fault.
    case let error as TunablesFileError: GRPCStatus(.failedPrecondition, "\(error)")
    // The file cannot be written, and trying again does not help: the caller may change the tunables without it.
    case let error as StorageError where error.code == .io || error.code == .unwritable:
      GRPCStatus(.failedPrecondition, "not done, since it cannot be kept: \(error)")
    case is TooManyTunedPeers:
      GRPCStatus(
        .resourceExhausted,
        "\(TuningTable.peersLimit) peers have settings of their own: reset those that need none any more")
    default: GRPCStatus(mapping: error)
    }
  }
}
