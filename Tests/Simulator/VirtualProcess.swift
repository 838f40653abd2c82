import Logging
package import StreamDiffReplica
package import StreamDiffStorage
import Synchronization

/// A replica's process in a simulation. Its parts take turns in one thread, and time passes as if each had a thread of its
/// own: one that waits for its disk does not hold up the others.
package final class VirtualProcess {
  package let replica: SteppedReplica
  /// The clock of the disk on which the replica lies.
  let clock: VirtualClock
  /// The speed of the process's own clock, in thousandths of the true one.
  private let speed: Int
  /// Until when the process stands still, as after SIGSTOP.
  private var pausedUntil = Duration.zero
  /// Distinguishes the processes of a run.
  let number: UInt64
  private let calls: Calls
  private var busy = [Duration](repeating: .zero, count: ReplicaPart.allCases.count)
  private var ended = [Bool](repeating: false, count: ReplicaPart.allCases.count)
  /// Whether the process no longer runs.
  package private(set) var isKilled = false

  /// Parts that have something to do, and since when.
  private final class Calls: Sendable {
    let list = Mutex<[(part: ReplicaPart, instant: Duration)]>([])
  }

  /// Opens the replica.
  /// - Parameters:
  ///   - number: different for each process of a run.
  ///   - speed: of the process's own clock, in thousandths of the true one.
  ///   - copy: takes the place of the replica's state.
  ///   - links: to the other members; `nil` for a group of one.
  package init(
    opening configuration: ReplicaConfiguration, on clock: VirtualClock, number: UInt64, speed: Int = 1000,
    adopting copy: StateRecord? = nil, links: (any PeerLinks)? = nil
  ) throws(StorageError) {
    let calls = Calls()
    replica = try SteppedReplica(
      opening: configuration, adopting: copy, preparesSpares: false,
      logger: Logger(label: "simulation") { _ in SwiftLogNoOpLogHandler() }, now: clock.now * speed / 1000,
      links: { _, _ in links }
    ) { part in calls.list.withLock { $0.append((part, clock.now)) } }
    (self.clock, self.number, self.speed, self.calls) = (clock, number, speed, calls)
  }

  /// Keeps the scrub's progress on the disk, as a server does. Call it before the first step.
  package func resumeScrub(_ configuration: ReplicaConfiguration) {
    let logger = Logger(label: "simulation") { _ in SwiftLogNoOpLogHandler() }
    replica.resumeScrub(configuration, logger: logger, now: time(at: clock.now))
  }

  /// The time on the process's own clock at `instant`, which it uses in all calls of `replica`.
  package func time(at instant: Duration) -> Duration {
    // Division by a number is slow, and most clocks are right.
    speed == 1000 ? instant : instant * speed / 1000
  }

  /// The process does nothing before `instant`. What is handed to it waits.
  package func pause(until instant: Duration) { pausedUntil = max(pausedUntil, instant) }

  /// When the last step ends that has begun.
  var busyUntil: Duration { busy.max() ?? .zero }

  /// - Returns: `nil` if the process runs.
  func pauseEnd(after now: Duration) -> Duration? { pausedUntil > now ? pausedUntil : nil }

  /// - Returns: when the step of a part ends that has begun and not ended; `nil` if there is none.
  func stepEnd(of part: ReplicaPart, after now: Duration) -> Duration? {
    busy[part.rawValue] > now ? busy[part.rawValue] : nil
  }

  /// Ends the process: its parts do nothing more.
  package func kill() { isKilled = true }

  func call(_ part: ReplicaPart) { calls.list.withLock { $0.append((part, clock.now)) } }

  /// - Returns: the parts that have something to do, in the order of the calls, and the earliest instant of their next steps.
  func takeCalls() -> [(part: ReplicaPart, instant: Duration)] {
    var taken: [(part: ReplicaPart, instant: Duration)] = []
    calls.list.withLock { if !$0.isEmpty { swap(&taken, &$0) } }
    for index in taken.indices {
      taken[index].instant = max(taken[index].instant, busy[taken[index].part.rawValue])
    }
    return taken
  }

  /// Identifies a part among those of all processes.
  func key(of part: ReplicaPart) -> Int { Int(number) * ReplicaPart.allCases.count + part.rawValue }

  /// - Returns: `nil` if the part does nothing more.
  func step(_ part: ReplicaPart, at now: Duration) -> Step? {
    guard !isKilled, !ended[part.rawValue] else { return nil }
    clock.restart(at: now)
    let step = replica.step(part, now: time(at: now))
    busy[part.rawValue] = clock.now
    switch step {
    case .again: call(part)
    case .idle(let deadline):
      guard let deadline, speed != 1000 else { return step }
      // Never too early.
      return .idle(until: deadline * 1000 / speed + .microseconds(1))
    case .ended: ended[part.rawValue] = true
    }
    return step
  }
}

extension ReplicaConfiguration {
  /// Keeps files and state on a virtual disk.
  package init(directory: String, on disk: VirtualDisk) {
    self.init(directory: directory)
    limits.segmentBytes = 1 << 20
    fileSystem = disk
    openState = { (path, _) throws(StorageError) in try StateStore.open(on: disk.engine(path)) }
    removeState = { path in disk.erase(path) }
  }
}
