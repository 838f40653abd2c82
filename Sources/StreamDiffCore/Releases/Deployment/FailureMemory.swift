/// What a process remembers of the content that has failed on its machine, so that it reports the failure and paces its retries.
///
/// A restart forgets all of it, and so repeats failed downloads and checks. Rejections outlast the process; see `FailureRecord`.
struct FailureMemory: Sendable {
  typealias Content = MachineReport.Content
  typealias Kind<Value> = WritableKeyPath<Entry, Value?>

  /// What has gone wrong with one content.
  struct Entry: Sendable {
    /// `nil` for a failure before the machine knew its target.
    let content: Content?
    /// Why the latest attempt has failed. It stands during a retry.
    var attempt: MachineReport.Failure?
    var exec: UnsuccessfulExec?
    /// Until when the commands do not run, because they have too often had no result.
    var suspensionEnd: Duration?
    var refusal: GuardRefusal?
    var shortage: SpaceShortage?
  }

  struct UnsuccessfulExec: Sendable {
    let tree: String
    /// `nil` if the driver has ended the command for a newer version.
    let failure: String?
    let time: Duration
  }

  /// The deletion guard decides only after a patch has arrived, so each attempt may cost a download.
  struct GuardRefusal: Sendable {
    let message: String
    let since: Duration
    let retryTime: Duration
  }

  /// A machine deals with its live tree, its channel's version and a candidate. Older entries only pace an unlikely retry.
  private static let maximumEntries: Int = 8

  /// The one that has changed last is at the end.
  private var entries: [Entry] = []

  subscript(content: Content?) -> Entry {
    get { entries.last { $0.content == content } ?? Entry(content: content) }
    set { entries = entries.filter { $0.content != content }.suffix(Self.maximumEntries - 1) + [newValue] }
  }

  func latest<Value>(_ kind: Kind<Value>) -> Value? { entries.compactMap { $0[keyPath: kind] }.last }

  /// Notes a failure in place of all others of its kind.
  mutating func replace<Value>(_ kind: Kind<Value>, by value: Value, at content: Content?) {
    forget(kind)
    self[content][keyPath: kind] = value
  }

  mutating func forget<Value>(_ kind: Kind<Value>) {
    for index in entries.indices { entries[index][keyPath: kind] = nil }
  }

  /// Lets the next round download and run any content at once.
  mutating func allowRetries() {
    forget(\.attempt)
    forget(\.suspensionEnd)
    forget(\.refusal)
    forget(\.shortage)
  }
}
