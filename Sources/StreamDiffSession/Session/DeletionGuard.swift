import StreamDiffCore
import Synchronization

/// Refuses a push that would delete over half of what the receiver has, unless the caller allows it. Deletions are counted
/// as a user counts, in files and links of a directory or in lines, and in entries, so that one file of a million pieces
/// weighs what it holds.
///
/// All sessions of one push share it, because it keeps their `Clearance`. Until a first round has passed, the
/// push changes nothing: what it added would make what it deletes look little, to itself after a cut connection and to
/// the next push.
///
/// An entry that goes because its file has new content or a new name, or because something else takes its name, is no
/// deletion. Nor is a file with a successor (`FileSuccession`), if the receiver retains the version that has it.
///
/// A push counts the keyspace's excluded files in the total, and a pull does not, so a push may pass what a pull with
/// the same patterns refuses. With `--prefix` or `--path`, only the selected part counts. A release counts against its
/// channel's version, because the newest one may be staged or withdrawn. If the source changes or another writer
/// intervenes, a later round may be refused, and the transfer keeps what it has written.
public final class DeletionGuard: Sendable {
  /// The deletions that one round plans, and what it shows of the receiver.
  public struct Round: Sendable {
    package var plan: ChangePlan
    /// Files that the receiver lacks, and those that only it has, whether they are to go or to stay.
    public var added = 0
    public var extra = 0
    /// Removed files whose names stay, as links that leave the tree.
    private(set) var hollowed: Set<Int> = []
    /// What a refusal says about files that look replaced, but count as deleted.
    package var note: String?
    /// What a refusal says about the size and the names of the lost files.
    var loss: String?
    /// The path of one file of `hollowed`.
    private var firstHollowed: [UInt8]?

    public init(isDirectory: Bool) { plan = ChangePlan(isDirectory: isDirectory) }

    /// - Parameter isFile: whether a user would count it.
    public mutating func delete(_ key: [UInt8], isFile: Bool) {
      guard plan.isDirectory else { return isFile ? plan.remove(key[...]) : () }
      let path = DirectoryKey.path(of: key)
      if DirectoryKey.isRecord(key) { plan.remove(path) } else { plan.remove(parts: 1, of: path) }
    }

    /// Counts a file that is replaced by a link out of the tree. No receiver has what such a link names.
    mutating func hollow(_ path: [UInt8]) {
      plan.remove(path[...])
      hollowed.insert(path.hashValue)
      firstHollowed = firstHollowed ?? path
    }

    /// Adds to a refusal why files count that the source seems to have.
    package func explaining(_ refusal: SyncLocalError) -> SyncLocalError {
      let links = firstHollowed.map {
        "links that leave the directory, such as \(printable($0)), would replace \(hollowed.count) of the files: "
          + "--copy-links pushes what they point to"
      }
      var explained = SyncLocalError(
        refusal.code, [refusal.detail, loss, links, note].compactMap(\.self).joined(separator: "; "))
      explained.spansRounds = refusal.spansRounds
      return explained
    }

    var fileNoun: String { plan.isDirectory ? "files" : "entries" }

    /// The plan of a round that has ended.
    fileprivate func completed(entries: Int, source: (entries: Int, files: Int)) -> ChangePlan {
      var plan = plan
      plan.heldFiles = source.files - added + extra
      plan.heldRecords = entries
      plan.isTargetEmpty = source.entries == 0
      return plan
    }
  }

  /// `nil` until a round has passed.
  private let clearance: Mutex<Clearance?> = Mutex(nil)
  private let wasReceiverEmpty: Atomic<Bool> = Atomic(false)
  private let isWaived = Atomic(false)
  private let hasBegunEmpty = Atomic(false)
  private let source: String

  /// - Parameter source: what the receiver becomes equal to, for messages.
  public init(source: String = "the source") { self.source = source }

  /// Notes that the session began with an empty receiver, and has only added entries so far.
  package func beganEmpty() { hasBegunEmpty.store(true, ordering: .relaxed) }

  /// Turns the guard off while the receiver holds only what this session has added: one entry for each of its operations,
  /// and no other push has completed since.
  ///
  /// Also turns it off while the receiver resumes a draft. Its deletions have passed against the newest version, and
  /// counting against the draft would give another result.
  ///
  /// A fresh draft must therefore not change before they have passed. An earlier connection may have passed against an
  /// older version, so the guard starts again.
  func connect(to receiver: Hello) {
    let holdsOnlyOwn =
      hasBegunEmpty.load(ordering: .relaxed) && receiver.draft == nil && receiver.pushState != .finished
      && receiver.entries == receiver.lastOrdinal.rawValue
    isWaived.store(holdsOnlyOwn || receiver.draft == .resumed, ordering: .relaxed)
    guard receiver.draft == .fresh else { return }
    wasReceiverEmpty.store(false, ordering: .relaxed)
    clearance.withLock { $0 = nil }
  }

  /// Turns the guard on again, for a round against the newest version itself.
  func endWaiver() { isWaived.store(false, ordering: .relaxed) }

  private var isActive: Bool { !isWaived.load(ordering: .relaxed) }

  /// Whether the push may change something: a round of it has passed, or there was nothing to delete when it began.
  ///
  /// - Parameter entries: how many the receiver holds.
  func allowsChanges(entries: Int) -> Bool {
    guard isActive else { return true }
    if entries == 0 { wasReceiverEmpty.store(true, ordering: .relaxed) }
    return wasReceiverEmpty.load(ordering: .relaxed) || clearance.withLock { $0 != nil }
  }

  /// Deletions from which on a round is checked before its end: each takes some 16 bytes of memory.
  private static let earlyCheck = 1 << 20

  /// Checks a round before its end.
  ///
  /// - Parameters:
  ///   - entries: how many the receiver holds.
  ///   - renamable: how many deletions may still turn out to be renames.
  /// - Throws: `.tooManyDeletions` where it plans far too many already.
  func check(_ round: Round, entries: Int, renamable: Int) throws(SyncLocalError) {
    guard isActive, round.plan.removedRecords > Self.earlyCheck + 2 * renamable else { return }
    var plan = round.plan
    plan.heldFiles = plan.isDirectory ? nil : entries
    plan.heldRecords = entries
    _ = try judge(plan, of: round)
  }

  /// Checks a round at its end, before its first deletion. If it passes, its deletions count as done.
  ///
  /// - Parameters:
  ///   - entries: how many the receiver holds.
  ///   - source: entries of the source, and how many files.
  /// - Throws: `.tooManyDeletions`.
  public func pass(_ round: Round, entries: Int, source: (entries: Int, files: Int)) throws(SyncLocalError) {
    guard isActive else { return }
    let verdict = try judge(round.completed(entries: entries, source: source), of: round)
    clearance.withLock { $0 = verdict }
  }

  /// Whether `pass` would throw.
  func refuses(_ round: Round, entries: Int, source: (entries: Int, files: Int)) -> Bool {
    isActive && (try? judge(round.completed(entries: entries, source: source), of: round)) == nil
  }

  /// Whether an earlier round, or the comparison before a patch, has passed all deletions of this round.
  func hasCleared(_ round: Round) -> Bool {
    clearance.withLock { $0?.towards(round.plan.target).isExceeded(by: round.plan) == false }
  }

  private func judge(_ plan: ChangePlan, of round: Round) throws(SyncLocalError) -> Clearance {
    do { return try Clearance(judging: plan, after: clearance.withLock { $0 }) } catch {
      throw round.explaining(SyncLocalError(error, source: source))
    }
  }

  /// Applies the guard's limit to a change that has only counts, such as that of a file's lines.
  ///
  /// - Parameter state: what has been done already, for the message.
  package static func check(_ count: Int, of total: Int, _ unit: DeletionRefusal.Unit, state: String? = nil)
    throws(SyncLocalError)
  {
    do { try DeletionRefusal.check(count, of: total, unit) } catch {
      throw SyncLocalError(error, state: state)
    }
  }
}

extension SyncLocalError {
  package init(_ refusal: DeletionRefusal, source: String = "the keyspace", state: String? = nil) {
    self.init(
      .tooManyDeletions(count: refusal.count, of: refusal.total),
      refusal.message(source: source, state: state))
  }
}
