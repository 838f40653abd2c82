import Glibc
public import StreamDiffCore
import Synchronization

/// The sink of a session that pulls into a directory.
///
/// An acknowledgement says that operations were accepted; `seal` makes all of them durable and visible. A pull that
/// breaks off saves no state of the session: the next one compares again with the content of the directory.
public final class DirectorySink: SyncSink {
  private let path: String
  /// Holds the lock on the directory.
  private let root: OpenFile
  /// nil once the sink is closed.
  private let writer: Mutex<DirectoryWriter?>
  /// Partial files of an earlier pull that have nothing to reuse. They are removed before the first change, or by
  /// `close`.
  private let useless: Mutex<[[UInt8]]>

  /// Entries that this user may not read: they are written anew, or stay.
  private let unread: [UnreadEntry]

  /// Sockets, pipes and devices, which a pull leaves alone. Printable.
  public let skipped: [String]
  /// The content when the sink was opened.
  public let before: ComparedContent

  private init(
    path: String, root: OpenFile, scan: DirectoryScan, rules: PullRules, partialFiles: [PartialFile],
    useless: [[UInt8]], seed: UInt64
  ) {
    (self.path, self.root) = (path, root)
    self.useless = Mutex(useless)
    skipped = scan.skipped.map { printable($0) }
    unread = scan.unread
    before = ComparedContent(scan.content, files: scan.content.files)
    let tree = RootedDirectory(root: root, name: path)
    writer = Mutex(DirectoryWriter(tree, scan, rules, partialFiles, seed: seed))
  }

  /// Creates the directory if there is none, locks it, scans it, and finds the partial files of an interrupted pull.
  /// Changes nothing in an existing directory.
  ///
  /// - Parameter random: makes the temporary names of two runs differ.
  /// - Throws: `FileError`; `.refused` while another pull writes to the directory.
  public static func open(
    _ path: String, rules: PullRules = PullRules(), meter: ScanMeter = ScanMeter(),
    random: UInt64 = .random(in: 0 ... .max)
  ) async throws -> DirectorySink {
    let root = try await FileThreads.run { () throws(FileError) in try lock(path) }
    let scan = try await DirectoryScan.run(path, excluding: rules.exclusions, meter: meter)
    // Somebody writes to these now, and would lose it.
    if let changing = scan.unread.first(where: { $0.error.code == .changed }) { throw changing.error }
    let (partialFiles, useless) = try await FileThreads.run { () throws(FileError) in
      let tree = RootedDirectory(root: root, name: path)
      // A temporary file belongs to one journal entry at most, and the journal itself to none: or a file would be
      // removed that another entry needs.
      var used = Set(PullJournal.names)
      let partialFiles = try PullJournal(tree).read().compactMap { PartialFile($0, in: tree) }.filter {
        used.insert($0.temporaryPath).inserted
      }
      return (partialFiles, scan.partialFiles.filter { !used.contains($0) })
    }
    return DirectorySink(
      path: path, root: root, scan: scan, rules: rules, partialFiles: partialFiles, useless: useless,
      seed: random)
  }

  private func removeUseless() throws(FileError) {
    let tree = RootedDirectory(root: root, name: path)
    for name in useless.withLock({ exchange(&$0, with: []) }) {
      let (parent, last) = try tree.parent(of: name)
      guard withCString(last, { unlinkat(parent.descriptor, $0, 0) }) == 0 || errno == ENOENT else {
        throw .system("remove", path: tree.display(name))
      }
    }
  }

  private static func lock(_ path: String) throws(FileError) -> OpenFile {
    guard mkdir(path, 0o777) == 0 || errno == EEXIST else { throw .system("mkdir", path: path) }
    let descriptor = Glibc.open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard descriptor >= 0 else { throw .system("open", path: path) }
    let root = OpenFile(owning: descriptor)
    guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 else {
      guard errno == EWOULDBLOCK else { throw .system("lock", path: path) }
      throw FileError(.refused, path: path, "another pull writes to it; wait until it is over")
    }
    return root
  }

  /// Removes partial files and releases the lock.
  ///
  /// - Parameter keepingPartialFiles: leaves them to the next pull.
  public func close(keepingPartialFiles: Bool = false) async {
    await FileThreads.run {
      if !keepingPartialFiles { try? self.removeUseless() }
      self.writer.withLock { writer in
        writer?.keepsPartialFiles = keepingPartialFiles
        writer = nil
      }
      // Closing the descriptor is not enough: another thread may still own it for a moment.
      flock(self.root.descriptor, LOCK_UN)
    }
  }

  /// The present content, with the files that a session completed before it broke off.
  public func content() async throws -> any SyncContent {
    try await FileThreads.run { () throws in
      try self.removeUseless()
      return self.base(try self.withWriter { try $0.resume() })
    }
  }

  public func apply(
    _ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void
  ) async throws {
    try await FileThreads.run { () throws in
      try self.withWriter { writer in
        let bytes = run.operations.bytes.span
        for operation in run.operations {
          let key = bytes.extracting(operation.key)
          switch operation.kind {
          case .put: try writer.put(key, bytes.extracting(operation.value))
          case .delete: try writer.delete(key)
          }
        }
      }
    }
    done(.success(AppliedRun()))
  }

  public func seal() async throws -> any SyncContent {
    try await FileThreads.run { () throws in self.base(try self.withWriter { try $0.settle() }) }
  }

  private func base(_ content: DirectoryContent) -> DirectoryBase {
    DirectoryBase(content: content, root: root, name: path)
  }

  public func summary() async throws -> PullSummary {
    try await FileThreads.run { () throws in
      try self.withWriter { writer in
        let content = writer.completeContent()
        var skipped = writer.skipped
        for entry in self.unread
        where !writer.changedFiles.contains(entry.path)
          && content.entry(entry.path + [UInt8(ascii: "/")]) == nil
        {
          skipped.add(entry.path, entry.error.detail)
        }
        return PullSummary(
          changed: writer.changedFiles.count, deleted: writer.deletedFiles.count, entries: content.files,
          bytes: content.entries.reduce(UInt64(0)) { $0 + ($1.file?.size ?? 0) }, root: content.tree.root,
          skipped: skipped, setIDFiles: writer.setIDFiles, withoutMode: writer.withoutMode.count)
      }
    }
  }

  /// The number of received pieces that belong to no file in the keyspace: a push is still running, or ended early.
  public var orphanedPieces: Int {
    get async throws {
      try await FileThreads.run { () throws in try self.withWriter { $0.orphans.records.count } }
    }
  }

  private func withWriter<Value: Sendable>(_ body: (DirectoryWriter) throws -> Value) throws -> Value {
    try writer.withLock { writer in
      guard let writer else { throw FileError(.io, path: path, "is closed") }
      return try body(writer)
    }
  }
}
