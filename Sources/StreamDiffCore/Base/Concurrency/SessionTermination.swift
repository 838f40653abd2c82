/// The processes that belong to a POSIX session at one moment.
package struct SessionCensus: Equatable, Sendable {
  /// What has become of a process since it was listed.
  package enum Finding: Equatable, Sendable {
    case outside
    /// It has ended and been reaped, so its session is unknown.
    case gone
    case zombie(group: Int32)
    /// A stopped process counts as running.
    case running(group: Int32)
  }

  /// Bounds a census on a machine whose processes keep ending before they can be examined.
  package static let maximumListings = 16

  /// The ids of the members that have not ended.
  package private(set) var running: [Int32] = []
  /// The process groups of all members. The group of a zombie may hold its children.
  package private(set) var groups: Set<Int32> = []
  private var isComplete = false

  /// Whether it is certain that no member runs.
  package var isEmpty: Bool { isComplete && running.isEmpty }

  /// A process may fork and end between the listing and its examination, and the listing lacks its child. So the census
  /// lists again until it meets no new process that has ended.
  /// - Parameter list: returns the ids of all processes.
  package init(listing list: () -> [Int32], examining examine: (Int32) -> Finding) {
    var examined: Set<Int32> = []
    for listing in 1...Self.maximumListings {
      // The first listing can miss a child whose id has wrapped around.
      var mayLackChild = listing == 1
      for process in list() where examined.insert(process).inserted {
        switch examine(process) {
        case .outside: break
        case .gone: mayLackChild = true
        case .zombie(let group):
          groups.insert(group)
          mayLackChild = true
        case .running(let group):
          groups.insert(group)
          running.append(process)
        }
      }
      isComplete = !mayLackChild
      if isComplete { break }
    }
  }
}

/// Decides how the processes of a session are ended: SIGTERM once, and after a grace SIGKILL until none is left.
///
/// Signals go to process groups, because a fork cannot escape a signal to its group. A process that starts during the
/// grace gets no SIGTERM: it may be a part of the clean-up.
package struct SessionTermination: Sendable {
  package enum Step: Equatable, Sendable {
    /// Send SIGTERM to these groups in order, and then SIGCONT.
    case terminate(groups: [Int32])
    case wait
    case kill(groups: [Int32])
    /// The survivors belong to another user, or are blocked in the kernel.
    case finish(survivors: [Int32])
  }

  /// The time between SIGTERM and SIGKILL.
  package static let grace = Duration.seconds(5)
  /// The longest termination. It fits into the 10 s that Docker gives a container to stop.
  package static let limit = Duration.seconds(8)

  private let leader: Int32
  private var hasTerminated = false
  private var hasKilled = false

  /// - Parameter leader: the first process, whose id is also that of the session and of its first group.
  package init(leader: Int32) { self.leader = leader }

  /// - Parameter elapsed: the time since the termination began.
  package mutating func step(_ census: SessionCensus, elapsed: Duration) -> Step {
    if census.isEmpty { return .finish(survivors: []) }
    // The shell comes first, or it would start its next step when the current one ends.
    let groups = [leader] + census.groups.subtracting([leader]).sorted()
    guard hasTerminated else {
      hasTerminated = true
      return .terminate(groups: groups)
    }
    if elapsed < Self.grace { return .wait }
    if hasKilled, elapsed >= Self.limit { return .finish(survivors: census.running) }
    hasKilled = true
    return .kill(groups: groups)
  }
}
