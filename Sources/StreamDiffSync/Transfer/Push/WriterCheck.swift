import StreamDiffCore

/// Keeps a release from publishing a file that a program is still writing, or a build that still creates files.
///
/// An open file shows at once. A writer that opens its file again for each write shows only after a quiet time, which
/// passes during the upload.
struct WriterCheck: Sendable {
  /// `nil` if the source had been quiet before the first look.
  private let secondLook: Task<Void, any Error>?

  /// Takes the first look.
  /// - Parameter start: when the scan began, in Unix nanoseconds.
  init(of source: DirectorySource, scannedFrom start: UInt64) async throws {
    let (began, now) = (ContinuousClock.now, UnfinishedFile.now)
    let lastChange = try await Self.look(at: source, scannedFrom: start)
    // The look has seen the first files at its start, so its own time is no quiet time.
    let remaining = UnfinishedFile.remainingQuietTime(
      of: source, after: lastChange, at: now)
    let end = began + remaining
    guard remaining > .zero else {
      secondLook = nil
      return
    }
    secondLook = Task {
      try await Task.sleep(until: end)
      _ = try await Self.look(at: source, scannedFrom: start)
    }
  }

  /// Waits for the end of the quiet time.
  @Sendable func confirm() async throws { try await secondLook?.value }

  /// - Returns: the time of the last change of a directory, in Unix nanoseconds.
  private static func look(at source: DirectorySource, scannedFrom start: UInt64) async throws -> UInt64 {
    if let file = await UnfinishedFile.find(in: source, scannedFrom: start) {
      throw ClientFailure(
        .failed,
        "nothing was published, because a program is still writing \(printable(file.path)): wait until it has "
          + "finished, or --exclude the file if it is a log or a database")
    }
    let names = await FileThreads.run { ChangedNames(in: source, scannedFrom: start) }
    guard let path = names.example else { return names.newestChange }
    throw ClientFailure(
      .failed,
      "nothing was published, because a program is still creating or removing files in SOURCE, such as "
        + "\(printable(path)): wait until the build has finished, or --exclude such files if they are temporary"
    )
  }
}
