package import StreamDiffCore

/// Counts the attempts to build a tree that have died with their process, so that the next process can report them.
///
/// Unlike an `AttemptRecord` it refuses nothing, because the cause is usually the machine's and not the version's. It is stored
/// as one line of words:
///
///     [attempt VERSION ROOT] [deaths VERSION ROOT COUNT TOTAL SAVED-BYTES CAUSE BOOT MEMORY-KILLS]
package struct DeathRecord: Hashable, Sendable {
  /// What the kernel tells about the end of an earlier process.
  package struct Host: Hashable, Sendable {
    /// Differs after each start of the kernel.
    package var boot: UInt64
    /// The processes that the kernel has killed for memory since it started.
    package var memoryKills: UInt64

    package init(boot: UInt64, memoryKills: UInt64) {
      self.boot = boot
      self.memoryKills = memoryKills
    }
  }

  private enum Cause: String { case memory, reboot, unknown }

  private struct Deaths: Hashable, Sendable {
    /// What the last one was building.
    let content: ReleasedContent
    /// Those in a row that have made no progress.
    let count: UInt8
    /// All since the last finished update.
    let total: UInt8
    /// The most bytes that an attempt at `content` has left.
    let savedBytes: UInt64
    let cause: Cause
    /// As it was when the last death was noticed.
    let host: Host
  }

  /// This many deaths without progress are a failure.
  package static let limit: UInt8 = 3
  /// This many are a failure even with progress. A process that lacks memory may get a little further after each restart.
  package static let totalLimit: UInt8 = 6
  /// A process that runs out of memory at the same step still writes a few more files each time.
  package static let leastProgress: UInt64 = 512 << 10

  /// What an attempt is building. If the holder of the lock on DEST finds this set, that attempt has died.
  package var attempt: ReleasedContent?
  private var deaths: Deaths?

  package init() {}

  /// Notes that `attempt` has died. The count goes on across versions, so that frequent releases cannot hide a machine that
  /// survives none of them. Once it is a failure, only a finished update ends it.
  /// - Parameter savedBytes: what the attempts have left in DEST for the next one.
  package mutating func noteDeath(savedBytes: UInt64, on host: Host) {
    guard let content = attempt.take() else { return }
    let known = deaths.flatMap { $0.content.hasSameRoot(as: content) ? $0.savedBytes : nil }
    let hasGotFurther = known.map { savedBytes >= $0 && savedBytes - $0 >= Self.leastProgress } ?? false
    let earlier = deaths?.count ?? 0
    let count = hasGotFurther && earlier < Self.limit ? 0 : min(earlier, .max - 1) + 1
    let total = min(deaths?.total ?? 0, .max - 1) + 1
    deaths = Deaths(
      content: content, count: count, total: total, savedBytes: max(known ?? 0, savedBytes),
      cause: cause(on: host),
      host: host)
  }

  private func cause(on host: Host) -> Cause {
    guard let before = deaths?.host else { return .unknown }
    if host.boot != before.boot { return .reboot }
    return host.memoryKills > before.memoryKills ? .memory : .unknown
  }

  /// The failure names the content of the last death, so a newer version gets its chance before a release counts it as failed.
  /// - Parameter memoryBytes: what this process may use.
  package func failure(memoryBytes: @autoclosure () -> Int) -> MachineReport.Failure? {
    guard let deaths, deaths.count >= Self.limit || deaths.total >= Self.totalLimit else { return nil }
    let finding =
      deaths.count >= Self.limit
      ? "\(deaths.count) attempts in a row have died without progress"
      : "\(deaths.total) attempts in a row have died"
    let memory = "the process may use \(readable(bytes: UInt64(clamping: memoryBytes())))"
    let cause =
      switch deaths.cause {
      case .memory: "the kernel has probably killed it for lack of memory (\(memory))"
      case .reboot: "the host has probably crashed or lost power"
      case .unknown: "it was killed or has crashed, most likely for lack of memory (\(memory))"
      }
    let text =
      "\(finding), the last one at \(deaths.content.name): "
      + "\(cause). Check the machine's kernel log; it keeps trying"
    return MachineReport.Failure(.pull, at: deaths.content, fitting: text)
  }

  /// Empty if there is nothing to remember.
  package var text: String {
    func words(_ content: ReleasedContent) -> [String] {
      ["\(content.version)", content.root?.description ?? "-"]
    }
    var all: [String] = attempt.map { ["attempt"] + words($0) } ?? []
    if let deaths {
      all += ["deaths"] + words(deaths.content)
      all += ["\(deaths.count)", "\(deaths.total)", "\(deaths.savedBytes)", deaths.cause.rawValue]
      all += ["\(deaths.host.boot)", "\(deaths.host.memoryKills)"]
    }
    return all.joined(separator: " ")
  }

  /// - Returns: `nil` unless `text` produces exactly this line.
  package init?(text line: String) {
    var words = line.split(separator: " ")[...]
    func number() -> UInt64 { words.popFirst().flatMap { UInt64($0) } ?? 0 }
    func content() -> ReleasedContent {
      ReleasedContent(version: number(), root: words.popFirst().flatMap { Digest(hex: $0) })
    }
    while let field = words.popFirst() {
      let named = content()
      if field == "attempt" {
        attempt = named
        continue
      }
      let count = UInt8(clamping: number())
      let total = UInt8(clamping: number())
      let savedBytes = number()
      let cause = words.popFirst().flatMap { Cause(rawValue: String($0)) } ?? .unknown
      let host = Host(boot: number(), memoryKills: number())
      deaths = Deaths(
        content: named, count: count, total: total, savedBytes: savedBytes, cause: cause, host: host)
    }
    guard text == line else { return nil }
  }
}
