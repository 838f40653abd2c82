import Glibc
import StreamDiffCore

/// The result of replaying a trace file: `streamdiff check --trace`.
public struct TraceCheck: Sendable {
  public struct Fault: Hashable, Sendable {
    /// The first is 1.
    public var line: Int
    public var reason: String
  }

  /// The lines before the fault.
  public private(set) var replay = TraceReplay()
  /// The first line that cannot be read, or whose decision the controller does not make again.
  public private(set) var fault: Fault?

  /// - Throws: `.failed` where it cannot be read, or there is nothing to replay.
  public static func run(_ path: String) async throws(ClientFailure) -> TraceCheck {
    try await FileThreads.run { () throws(ClientFailure) in
      var check = TraceCheck()
      var number = 0
      try forEachLine(of: path) { line, isComplete in
        number += 1
        check.receive(line, number, isComplete: isComplete)
        return check.fault == nil
      }
      guard check.replay.decisions + check.replay.reports > 0 || check.fault != nil else {
        throw ClientFailure(.failed, "\(path): there is no decision in it")
      }
      return check
    }
  }

  private mutating func receive(_ bytes: [UInt8], _ number: Int, isComplete: Bool) {
    do {
      let line: TraceLine
      do {
        line = try TraceLine(bytes)
      } catch {
        guard isComplete else { return fault = Fault(line: number, reason: Self.cut) }
        throw error
      }
      try replay.receive(line)
    } catch {
      fault = Fault(line: number, reason: "\(error)")
    }
  }

  private static let cut = """
    the file ends within this line: it was cut, by a kill or in copying, or is still being written; \
    all before it is as it was decided
    """

  /// - Parameter body: called with a line without its line feed, and whether it had one; returns whether to go on.
  private static func forEachLine(
    of path: String, _ body: ([UInt8], Bool) -> Bool
  ) throws(ClientFailure) {
    func failure() -> ClientFailure { ClientFailure(.failed, "\(path): \(String(cString: strerror(errno)))") }
    guard let file = fopen(path, "re") else { throw failure() }
    defer { fclose(file) }
    var line: [UInt8] = []
    // `getline` has no limit, and `fgets` cannot tell a NUL from the end of the line.
    while let byte = UInt8(exactly: getc_unlocked(file)) {
      let isEnd: Bool = byte == UInt8(ascii: "\n")
      if !isEnd { line.append(byte) }
      guard isEnd || line.count > TraceLine.maximumBytes else { continue }
      guard body(line, true) else { return }
      line.removeAll(keepingCapacity: true)
    }
    guard ferror(file) == 0 else { throw failure() }
    if !line.isEmpty { _ = body(line, false) }
  }
}

/// Gives a trace's inputs to a controller again, and compares each decision with the one that was written.
public struct TraceReplay: Sendable {
  public struct Difference: Error, Hashable, Sendable, CustomStringConvertible {
    public var description: String
  }

  /// Sessions that were traced, one after the other.
  public private(set) var sessions = 0
  public private(set) var decisions = 0
  /// The lines of a receiver's trace, which has no inputs to replay.
  package private(set) var reports: Int = 0
  private var controller: TransferController?

  public init() {}

  /// - Throws: where the controller decides otherwise, or has no settings yet.
  public mutating func receive(_ line: TraceLine) throws(Difference) {
    if case .settings(let settings, .zero) = line {
      sessions += 1
      controller = TransferController(settings)
      return
    }
    if case .report(_, _, let time) = line {
      reports += 1
      if time == .zero { sessions += 1 }
      return
    }
    guard var controller else { throw Difference(description: "no settings stand before it") }
    switch line {
    case .settings(let settings, _): controller.change(to: settings)
    case .hint(let hint, _): controller.receive(hint)
    case .report: break
    case .decision(let observation, var written):
      let decision = controller.receive(observation)
      if observation.isPatch {
        (written.settings, written.bytesInFlight) = (decision.settings, decision.bytesInFlight)
      }
      guard decision == written else {
        throw Difference(description: Self.differences(written, decision).joined(separator: ", "))
      }
      decisions += 1
    }
    self.controller = controller
  }

  private static func differences(_ written: Decision, _ made: Decision) -> [String] {
    let fields: [(String, (Decision) -> String)] = [
      ("chunk", { "\($0.settings.bytes)" }), ("codec", { "\($0.settings.encoding.codec)" }),
      ("level", { "\($0.settings.encoding.level)" }), ("in_flight", { "\($0.bytesInFlight)" }),
      ("set_congestion", { $0.congestion?.rawValue ?? "nothing" }), ("probe", { "\($0.probe)" }),
      ("patch_level", { $0.patchLevel.map { "\($0)" } ?? "nothing" }),
      ("reason", { "\"\(printable($0.reason.utf8))\"" }),
    ]
    return fields.filter { $1(written) != $1(made) }.map {
      "\($0) \($1(written)) was written and \($1(made)) is decided"
    }
  }
}
