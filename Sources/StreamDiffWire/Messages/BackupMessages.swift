import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A request of `Backups`.
package struct BackupRequest: WireMessage {
  package var backup: RepositoryBackup

  package init(_ backup: RepositoryBackup) { self.backup = backup }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    backup = try ProtoCoding.decode(bytes, streamdiff__v1__repository_backup__unpack) {
      message throws(WireError) in try RepositoryBackup(message)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__RepositoryBackup(), streamdiff__v1__repository_backup__init
    ) { backup.fill(&$0, &$1) }
  }
}

/// A member's records of repository backups.
package struct RepositoryBackups: WireMessage {
  package var backups: [RepositoryBackup]

  package init(_ backups: [RepositoryBackup]) { self.backups = backups }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    backups = try ProtoCoding.decode(bytes, streamdiff__v1__repository_backups__unpack) {
      message throws(WireError) in try RepositoryBackup.list(message.backups, count: message.n_backups)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__RepositoryBackups(), streamdiff__v1__repository_backups__init
    ) { message, arena in
      message.n_backups = backups.count
      message.backups = arena.messages(backups, streamdiff__v1__repository_backup__init) { $1.fill(&$0, &$2) }
    }
  }
}

extension RepositoryBackup {
  /// About 300 years. Longer times are shortened to it, so that arithmetic on them cannot overflow.
  private static let maximumMilliseconds: UInt64 = 1 << 43

  fileprivate init(_ message: Streamdiff__V1__RepositoryBackup) throws(WireError) {
    func duration(_ milliseconds: UInt64) -> Duration {
      .milliseconds(min(milliseconds, Self.maximumMilliseconds))
    }
    func text(_ field: UnsafeMutablePointer<CChar>?, _ name: StaticString) throws(WireError) -> String {
      let text = try ProtoCoding.string(field, name, limit: Self.maximumTextBytes)
      guard !text.utf8.contains(where: { $0 < 0x20 || $0 == 0x7f }) else {
        throw WireError(.malformed, "\(name) contains a control character")
      }
      return text
    }
    self.init(repository: try text(message.repository, "repository"))
    guard !repository.isEmpty else { throw WireError(.malformed, "repository is empty") }
    index = try ProtoCoding.index(message.index, "index")
    age = duration(message.age_ms)
    interval = message.interval_ms == 0 ? nil : duration(message.interval_ms)
    let reason = try text(message.failure, "failure")
    failure = reason.isEmpty ? nil : reason
    revision = message.revision
    isForgotten = message.forgotten != 0
  }

  static func list(
    _ messages: UnsafeMutablePointer<UnsafeMutablePointer<Streamdiff__V1__RepositoryBackup>?>?, count: Int
  ) throws(WireError) -> [Self] {
    try Array(messages, count: count).map { message throws(WireError) in try Self(message!.pointee) }
  }

  func fill(_ message: inout Streamdiff__V1__RepositoryBackup, _ arena: inout MessageArena) {
    func milliseconds(_ duration: Duration) -> UInt64 {
      min(max(duration, .zero), .milliseconds(Self.maximumMilliseconds)).microseconds / 1000
    }
    message.repository = arena.string(repository)
    message.index = index.rawValue
    message.age_ms = milliseconds(age)
    message.interval_ms = interval.map { max(1, milliseconds($0)) } ?? 0
    message.failure = arena.string(failure ?? "")
    message.revision = revision
    message.forgotten = isForgotten ? 1 : 0
  }
}
