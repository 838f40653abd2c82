import StreamDiffCore
import Synchronization

/// Asks the newest version for records while a release still reads its channel and its source. That version is usually the
/// channel's, so the review then waits for no round trip of its own.
final class EarlyRecords: Sendable {
  private typealias Question = Task<StreamDiffClient.Entry?, Never>

  private static let maximumPaths: Int = 128

  private let client: StreamDiffClient?
  private let keyspace: KeyspaceName
  private let questions: Mutex<[[UInt8]: Question]> = Mutex([:])

  /// - Parameter client: `nil` for a repository, whose records the push reads anyway.
  init(of keyspace: KeyspaceName, asking client: StreamDiffClient?) {
    self.client = client?.newest
    self.keyspace = keyspace
  }

  func request(_ paths: [[UInt8]]) {
    guard let client else { return }
    questions.withLock { [keyspace] questions in
      for path in paths where questions[path] == nil && questions.count < Self.maximumPaths {
        questions[path] = Task { try? await client.get(DirectoryKey.record(path), in: keyspace) }
      }
    }
  }

  /// - Returns: `nil` unless this version has answered.
  func entry(of path: [UInt8], in version: VersionLog.Version) async -> StreamDiffClient.Entry? {
    let entry = await questions.withLock { $0[path] }?.value
    return entry?.version == version.number ? entry : nil
  }

  func abandon() {
    for question in questions.withLock({ Array($0.values) }) { question.cancel() }
  }
}
