import StreamDiffCore

/// Keeps a release from publishing a file that a program is still writing, or a build that still creates files.
///
/// An open file shows at the first look. A writer that opens its file again for each write shows only after a quiet time.
/// That time is longer if the kernel does not say whether a file is open. Both looks can run beside the upload.
struct WriterCheck: Sendable {
  /// How long a new file must stay unchanged, to reveal a writer that opens it again for each write.
  private static let quietTime: Duration = .milliseconds(250)

  /// The rest of the quiet time.
  private struct Wait: Sendable {
    /// `nil` if the source had been quiet before the first look.
    var secondLook: Task<Void, any Error>?
    let end: ContinuousClock.Instant
    let doubtful: UnfinishedFile?
  }

  private let firstLook: Task<Wait, any Error>
  private let observer: any TransferObserver
  private let notice: FirstWarning = FirstWarning()

  /// Begins the first look.
  init(of source: DirectorySource, allowsOpenFiles: Bool, observer: any TransferObserver) {
    self.observer = observer
    firstLook = Task {
      let began = ContinuousClock.now
      let (lastChange, doubtful) = try await Self.look(at: source, allowsOpenFiles: allowsOpenFiles)
      let newest = max(lastChange, source.content.entries.lazy.compactMap(\.stamp?.changed).max() ?? 0)
      // The look has seen the first files at its start, so its own time is no quiet time.
      let quiet = UnfinishedFile.age(of: newest) - began.duration(to: .now)
      let end = began + max(Self.quietTime - max(.zero, quiet), doubtful?.doubt ?? .zero)
      var wait = Wait(end: end, doubtful: doubtful)
      guard end > began else { return wait }
      wait.secondLook = Task {
        try await Task.sleep(until: end)
        _ = try await Self.look(at: source, allowsOpenFiles: allowsOpenFiles)
      }
      return wait
    }
  }

  func passFirstLook() async throws { _ = try await firstLook.value }

  /// Waits for the end of the quiet time, and explains a long wait once.
  @Sendable func confirm() async throws {
    let wait = try await firstLook.value
    if let doubtful = wait.doubtful, wait.end - .now > .seconds(1), notice.claim() {
      observer.warn(
        "waiting: \(printable(doubtful.path)) must stay unchanged for a few seconds, because the system does not say "
          + "whether it is still open")
    }
    try await wait.secondLook?.value
  }

  /// - Returns: the time of the last change of a directory, in Unix nanoseconds, and the file with the longest doubt.
  private static func look(at source: DirectorySource, allowsOpenFiles: Bool) async throws -> (
    lastChange: UInt64, UnfinishedFile?
  ) {
    let files = allowsOpenFiles ? [] : await FileThreads.run { source.unfinishedFiles() }
    if let file = files.first(where: \.isBeingWritten) {
      throw ClientFailure(
        .refused,
        "nothing was published, because a program is still writing \(printable(file.path)): wait until it has "
          + "finished, --exclude the file if it is a log or a database, or add \(Danger.openFiles.flag)")
    }
    let names = await FileThreads.run { ChangedNames(in: source) }
    guard let path = source.vanished.first ?? names.added.first?.path ?? names.firstRemoved else {
      return (names.newestChange, files.max { $0.doubt ?? .zero < $1.doubt ?? .zero })
    }
    throw ClientFailure(
      .refused,
      "nothing was published, because a program is still creating or removing files in \(source.location.path), such as "
        + "\(printable(path)): wait until the build has finished, or --exclude such files if they are temporary"
    )
  }
}
