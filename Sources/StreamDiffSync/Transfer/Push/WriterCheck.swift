import StreamDiffCore

/// Keeps a release from publishing a file that a program is still writing.
///
/// An open file shows at once. A writer that opens its file again for each write shows only after a quiet time, which
/// passes during the upload.
struct WriterCheck: Sendable {
  /// `nil` if the source had been quiet before the first look.
  private let secondLook: Task<Void, any Error>?

  /// Takes the first look.
  /// - Parameter start: when the scan began, in Unix nanoseconds.
  init(of source: DirectorySource, scannedFrom start: UInt64) async throws {
    let remaining = UnfinishedFile.remainingQuietTime(of: source)
    let end = ContinuousClock.now + remaining
    try await Self.look(at: source, scannedFrom: start)
    guard remaining > .zero else {
      secondLook = nil
      return
    }
    secondLook = Task {
      try await Task.sleep(until: end)
      try await Self.look(at: source, scannedFrom: start)
    }
  }

  /// Waits for the end of the quiet time.
  @Sendable func confirm() async throws { try await secondLook?.value }

  private static func look(at source: DirectorySource, scannedFrom start: UInt64) async throws {
    guard let file = await UnfinishedFile.find(in: source, scannedFrom: start) else { return }
    throw ClientFailure(
      .failed,
      "nothing was published, because a program is still writing \(printable(file.path)): wait until it has "
        + "finished, or --exclude the file if it is a log or a database")
  }
}
