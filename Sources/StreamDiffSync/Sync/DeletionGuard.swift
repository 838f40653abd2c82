import StreamDiffCore
import Synchronization

/// Refuses a push that would delete over half of what the receiver has, unless the caller allows it. Deletions are counted
/// as a user counts, in files and links of a directory or in lines, and in entries, so that one file of a million pieces
/// weighs what it holds.
///
/// All sessions of one push share it, because deletions of several rounds add up. Until a first round has passed, the
/// push changes nothing: what it added would make what it deletes look little, to itself after a cut connection and to
/// the next push.
///
/// An entry that goes because its file has new content or a new name, or because something else takes its name, is no
/// deletion. Nor is a file with a successor (`FileSuccession`), if the receiver retains the version that has it.
public final class DeletionGuard: Sendable {
  /// The deletions that one round plans, and what it shows of the receiver.
  public struct Round: Sendable {
    let isDirectory: Bool
    /// Hashes of keys, eight bytes each: a key that a later round deletes again counts once. In a plain keyspace a line is
    /// one of `files`, and `entries` stays empty.
    private(set) var files: Set<Int> = []
    private(set) var entries: Set<Int> = []
    /// Files that the receiver lacks, and those that only it has, whether they are to go or to stay.
    public var added = 0
    public var extra = 0
    /// Files of `files` whose names stay, as links that leave the tree.
    private(set) var hollowed: Set<Int> = []
    /// What a refusal says about files that look replaced, but count as deleted.
    var note: String?
    /// The keys of files that have a successor.
    fileprivate var succeeded: Set<Int> = []
    /// The path of one file of `hollowed`.
    private var firstHollowed: [UInt8]?
    /// The records of directories in `entries`.
    private var directories: Set<Int> = []

    public init(isDirectory: Bool) { self.isDirectory = isDirectory }

    /// - Parameter isFile: whether a user would count it.
    public mutating func delete(_ key: [UInt8], isFile: Bool) {
      // One round may know a piece by its short key, and the next by its full key.
      if isDirectory { entries.insert(ContentID.shortened(key).hashValue) }
      if isFile { files.insert(key.hashValue) }
      if isDirectory, !isFile, DirectoryKey.isRecord(key) { directories.insert(key.hashValue) }
    }

    /// Counts a file that is replaced by a link out of the tree. No receiver has what such a link names.
    mutating func hollow(_ path: [UInt8]) {
      delete(DirectoryKey.record(path), isFile: true)
      hollowed.insert(path.hashValue)
      firstHollowed = firstHollowed ?? path
    }

    /// Stops counting renamed files. If there are any, directories do not count either, because they may have moved too.
    mutating func discount(_ moves: [Renames.Move]) { forEachKey(of: moves) { $0.forget($1) } }

    /// Stops counting files that have a successor, in this round and in later ones.
    mutating func discount(succeeded moves: [Renames.Move]) {
      forEachKey(of: moves) { round, key in
        round.forget(key)
        round.succeeded.insert(key)
      }
    }

    fileprivate mutating func forget(_ key: Int) {
      files.remove(key)
      entries.remove(key)
    }

    private mutating func forEachKey(of moves: [Renames.Move], _ body: (inout Round, Int) -> Void) {
      guard !moves.isEmpty else { return }
      for key in directories { body(&self, key) }
      for move in moves {
        body(&self, DirectoryKey.record(move.oldPath).hashValue)
        for id in move.contents { body(&self, id.shortKey(at: move.oldPath).hashValue) }
      }
    }

    /// Adds to a refusal why files count that the source seems to have.
    func explaining(_ refusal: SyncLocalError) -> SyncLocalError {
      let links = firstHollowed.map {
        "links that leave SOURCE, such as \(printable($0)), would replace \(hollowed.count) of the files: "
          + "--copy-links pushes what they point to"
      }
      var explained = SyncLocalError(
        refusal.code, [refusal.detail, links, note].compactMap(\.self).joined(separator: "; "))
      explained.spansRounds = refusal.spansRounds
      return explained
    }

    var isEmpty: Bool { files.isEmpty && entries.isEmpty }
    static let entryNoun = "records and pieces of files"
    var fileNoun: String { isDirectory ? "files" : "entries" }
  }

  private struct Sent {
    var files: Set<Int> = []
    var entries: Set<Int> = []
    /// After a partial patch, a round may delete a file whose successor has arrived already.
    var succeeded: Set<Int> = []
  }

  private let sent = Mutex(Sent())
  private let hasPassed = Mutex(false)
  private let isWaived = Atomic(false)
  private let hasBegunEmpty = Atomic(false)
  private let source: String

  /// - Parameter source: what the receiver becomes equal to, for messages.
  public init(source: String = "the source") { self.source = source }

  /// Notes that the session began with an empty receiver, and has only added entries so far.
  func beganEmpty() { hasBegunEmpty.store(true, ordering: .relaxed) }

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
    hasPassed.withLock { $0 = false }
    sent.withLock { $0 = Sent() }
  }

  private var isActive: Bool { !isWaived.load(ordering: .relaxed) }

  /// Whether the push may change something: a round of it has passed, or there was nothing to delete when it began.
  ///
  /// - Parameter entries: how many the receiver holds.
  func allowsChanges(entries: Int) -> Bool {
    guard isActive else { return true }
    return hasPassed.withLock { hasPassed in
      if entries == 0 { hasPassed = true }
      return hasPassed
    }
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
    guard isActive, max(round.files.count, round.entries.count) > Self.earlyCheck + 2 * renamable else {
      return
    }
    try sent.withLock { sent throws(SyncLocalError) in
      guard round.isDirectory else {
        return try Self.check(round.files, after: sent.files, there: entries, round.fileNoun)
      }
      do throws(SyncLocalError) {
        try Self.check(round.entries, after: sent.entries, there: entries, Round.entryNoun)
      } catch {
        throw round.explaining(error)
      }
    }
  }

  /// Checks a round at its end, before its first deletion. If it passes, its deletions count as done.
  ///
  /// - Parameters:
  ///   - entries: how many the receiver holds.
  ///   - source: entries of the source, and how many files.
  /// - Throws: `.tooManyDeletions`.
  public func pass(_ round: Round, entries: Int, source: (entries: Int, files: Int)) throws(SyncLocalError) {
    guard isActive else { return }
    try sent.withLock { sent throws(SyncLocalError) in
      let counted = try count(round, after: sent, entries: entries, source: source)
      sent.files.formUnion(counted.files)
      sent.entries.formUnion(counted.entries)
      sent.succeeded.formUnion(round.succeeded)
    }
    hasPassed.withLock { $0 = true }
  }

  /// Whether `pass` would throw.
  func refuses(_ round: Round, entries: Int, source: (entries: Int, files: Int)) -> Bool {
    isActive && sent.withLock { (try? count(round, after: $0, entries: entries, source: source)) == nil }
  }

  /// - Returns: the deletions that count.
  private func count(
    _ planned: Round, after sent: Sent, entries: Int, source: (entries: Int, files: Int)
  ) throws(SyncLocalError) -> Round {
    var round = planned
    for key in sent.succeeded { round.forget(key) }
    guard !round.isEmpty else { return round }
    let files = source.files - round.added + round.extra
    if source.entries == 0 {
      throw SyncLocalError(
        .tooManyDeletions(count: round.files.count, of: files),
        "\(self.source) is empty: this would delete \(round.files.count) of the \(files) \(round.fileNoun) there; "
          + "nothing has been changed")
    }
    do {
      try Self.check(round.files, after: sent.files, there: files, round.fileNoun)
      if round.isDirectory {
        try Self.check(round.entries, after: sent.entries, there: entries, Round.entryNoun)
      }
    } catch {
      throw round.explaining(error)
    }
    return round
  }

  private static func check(
    _ now: Set<Int>, after before: Set<Int>, there: Int, _ noun: String
  ) throws(SyncLocalError) {
    // Those of earlier rounds that are not planned again are gone, and were there.
    let gone = before.count { !now.contains($0) }
    let (count, total) = (now.count + gone, there + gone)
    let state = before.isEmpty ? "nothing has been changed" : "\(before.count) have been deleted before"
    try check(count, of: total, noun, state)
  }

  /// Refuses to delete more than half.
  ///
  /// - Parameter state: what has been done already, for the message.
  static func check(_ count: Int, of total: Int, _ noun: String, _ state: String) throws(SyncLocalError) {
    guard 2 * count > total else { return }
    throw SyncLocalError(
      .tooManyDeletions(count: count, of: total),
      "this would delete \(count) of the \(total) \(noun) there, more than half; \(state)")
  }
}
