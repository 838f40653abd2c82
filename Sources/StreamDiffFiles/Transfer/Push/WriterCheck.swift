import StreamDiffCore

/// Keeps a release from publishing a file that a program is still writing, or a build that still creates files.
///
/// An open file shows at once. A writer that opens its file again for each write shows only after a quiet time, which
/// passes during the upload. That time is longer if the kernel does not say whether a file is open.
struct WriterCheck: Sendable {
  /// `nil` if the source had been quiet before the first look.
  private let secondLook: Task<Void, any Error>?
  /// Explains a long wait, once.
  private let notice: @Sendable () -> Void

  /// Takes the first look.
  /// - Parameter start: when the scan began, in Unix nanoseconds.
  init(
    of source: DirectorySource, scannedFrom start: UInt64, allowsOpenFiles: Bool,
    observer: any TransferObserver
  ) async throws {
    let (began, now) = (ContinuousClock.now, UnfinishedFile.now)
    let (lastChange, doubt) = try await Self.look(
      at: source, scannedFrom: start, allowsOpenFiles: allowsOpenFiles)
    // The look has seen the first files at its start, so its own time is no quiet time.
    let quiet = UnfinishedFile.remainingQuietTime(of: source, after: lastChange, at: now)
    let end = began + max(quiet, doubt?.remaining ?? .zero)
    let first = FirstWarning()
    notice = {
      guard let doubt, end - .now > .seconds(1), first.claim() else { return }
      observer.warn(
        "waiting: \(printable(doubt.path)) must stay unchanged for a few seconds, because the system does not say "
          + "whether it is still open")
    }
    guard end > began else {
      secondLook = nil
      return
    }
    secondLook = Task {
      try await Task.sleep(until: end)
      _ = try await Self.look(at: source, scannedFrom: start, allowsOpenFiles: allowsOpenFiles)
    }
  }

  /// Waits for the end of the quiet time.
  @Sendable func confirm() async throws {
    notice()
    try await secondLook?.value
  }

  /// - Returns: the time of the last change of a directory, in Unix nanoseconds.
  private static func look(at source: DirectorySource, scannedFrom start: UInt64, allowsOpenFiles: Bool)
    async throws -> (
      lastChange: UInt64, UnfinishedFile.Doubt?
    )
  {
    let (file, doubt) =
      allowsOpenFiles ? (nil, nil) : await UnfinishedFile.find(in: source, scannedFrom: start)
    if let file {
      throw ClientFailure(
        .refused,
        "nothing was published, because a program is still writing \(printable(file.path)): wait until it has "
          + "finished, --exclude the file if it is a log or a database, or add \(Danger.openFiles.flag)")
    }
    let names = await FileThreads.run { ChangedNames(in: source, scannedFrom: start) }
    guard let path = names.example else { return (names.newestChange, doubt) }
    throw ClientFailure(
      .refused,
      "nothing was published, because a program is still creating or removing files in SOURCE, such as "
        + "\(printable(path)): wait until the build has finished, or --exclude such files if they are temporary"
    )
  }
}
