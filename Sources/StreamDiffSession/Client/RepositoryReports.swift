package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Tells a group how current its backup in one repository is, for the status and the metrics.
///
/// A report writes no log entry.
package struct RepositoryBackupReporter: Sendable {
  /// A backup must not wait long for a report.
  private static let timeout = Duration.seconds(10)
  /// A failure's message ends with its remedy, so a long one loses its middle.
  private static let remedyBytes = 80

  fileprivate let client: StreamDiffClient
  fileprivate let name: String

  /// Reports that the repository holds the state through `index`.
  /// - Parameters:
  ///   - age: the time since that state was known to be the latest.
  ///   - interval: the time between the reports of a continuous backup. The group raises an alarm when they stop.
  package func current(through index: LogIndex, age: Duration = .zero, every interval: Duration? = nil)
    async throws(ClientFailure)
  {
    var backup = RepositoryBackup(repository: name)
    backup.index = index
    backup.age = age
    backup.interval = interval
    try await send("Report", backup)
  }

  /// Reports a failed attempt. The age of the last success keeps growing.
  package func failed(_ reason: String, every interval: Duration? = nil) async throws(ClientFailure) {
    var backup = RepositoryBackup(repository: name)
    backup.failure = Self.fitted(
      reason.isEmpty ? "no reason was given" : reason, keepingLast: Self.remedyBytes)
    backup.interval = interval
    try await send("Report", backup)
  }

  /// Removes the repository from the status until its next report.
  package func forget() async throws(ClientFailure) {
    try await send("Forget", RepositoryBackup(repository: name))
  }

  private func send(_ method: String, _ backup: RepositoryBackup) async throws(ClientFailure) {
    let message = BackupRequest(backup).encode()
    do {
      _ = try await client.connection.run(until: .now + Self.timeout) { rpc in
        try await rpc.unary(StreamDiffClient.path("Backups/\(method)"), message, timeout: Self.timeout)
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  /// Escapes control characters, and shortens the text to the limit. Unless its end is kept, a digest keeps it distinct.
  fileprivate static func fitted(_ text: String, keepingLast endBytes: Int = 0) -> String {
    var fitted = text.utf8.contains { $0 < 0x20 || $0 == 0x7f } ? printable(text.utf8) : text
    guard fitted.utf8.count > RepositoryBackup.maximumTextBytes else { return fitted }
    var end = fitted.suffix(endBytes)
    while end.utf8.count > endBytes { end.removeFirst() }
    let mark =
      "… "
      + (end.isEmpty ? "\(SHA256.digest(Array(text.utf8)))".prefix(8) : end.drop { $0 != " " }.dropFirst())
    while fitted.utf8.count + mark.utf8.count > RepositoryBackup.maximumTextBytes { fitted.removeLast() }
    return fitted + mark
  }
}

extension StreamDiffClient {
  /// - Parameter name: the repository's location, without credentials.
  package func repositoryBackup(named name: String) -> RepositoryBackupReporter {
    RepositoryBackupReporter(client: self, name: RepositoryBackupReporter.fitted(name))
  }
}
