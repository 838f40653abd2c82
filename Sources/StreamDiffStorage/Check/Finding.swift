import StreamDiffCore
import Synchronization

/// One result of an inspection.
public struct Finding: Hashable, Sendable {
  public enum Kind: String, Hashable, Sendable {
    /// Bytes differ from what was written, or contradict each other.
    case damage
    /// Worth knowing, but no error: the remains of a killed process, for example.
    case note
  }

  public var kind: Kind
  public var path: String?
  /// Byte offset in `path`.
  public var offset: UInt64?
  /// The keyspace and the key of the damaged entry or Merkle leaf, if it is one.
  public var keyspace: String?
  public var key: [UInt8]?
  public var detail: String
  /// The user's file that has lost content, if that is known.
  package var file: DamagedFile?

  /// `detail`, and the remedy for a damaged file.
  package var advice: String {
    guard let file else { return detail }
    let affected =
      keyspace == nil
      ? "; this affects \(file)" : file.versions.isEmpty ? "" : ",\(VersionLabel.suffix(for: file.versions))"
    return detail + affected + "; " + file.remedy
  }

  public init(
    _ kind: Kind, path: String?, offset: UInt64? = nil, keyspace: String? = nil, key: [UInt8]? = nil,
    _ detail: String
  ) {
    (self.kind, self.path, self.offset) = (kind, path, offset)
    (self.keyspace, self.key, self.detail) = (keyspace, key, detail)
  }

  /// Damage that an error reports. Errors other than `.damaged` count too: the data could not be read.
  public init(_ error: StorageError) {
    let detail = error.code == .damaged ? error.detail : "\(error.code.rawValue): \(error.detail)"
    self.init(.damage, path: error.path, offset: error.offset, detail)
    file = error.file
  }
}

/// The results of an inspection, bounded: all are counted, the first of each kind are kept.
public final class Findings: Sendable {
  /// How many findings of each kind are kept: more would not help to understand the damage.
  public static let kept = 1000

  private struct State {
    var damages: [Finding] = []
    var notes: [Finding] = []
    var damageCount = 0
    var noteCount = 0
    /// Errors added by `addOnce`: every read of a damaged block reports it.
    var messages: Set<String> = []
  }

  private let state = Mutex(State())

  public init() {}

  public var damages: [Finding] { state.withLock { $0.damages } }
  public var notes: [Finding] { state.withLock { $0.notes } }
  public var damageCount: Int { state.withLock { $0.damageCount } }
  public var noteCount: Int { state.withLock { $0.noteCount } }

  public func add(_ finding: Finding) {
    state.withLock { state in
      switch finding.kind {
      case .damage:
        state.damageCount += 1
        if state.damages.count < Self.kept { state.damages.append(finding) }
      case .note:
        state.noteCount += 1
        if state.notes.count < Self.kept { state.notes.append(finding) }
      }
    }
  }

  func add(_ error: StorageError) { add(Finding(error)) }

  /// Adds an error unless the same one was added before.
  func addOnce(_ error: StorageError) {
    if isNew(error.description) { add(error) }
  }

  /// Adds the damage of a stored file once for each user's file that has pieces in it.
  /// - Parameter piece: a key that begins with the file's path and a zero byte.
  func addOnce(_ error: StorageError, toFileOf piece: some Collection<UInt8>, in keyspace: KeyspaceName) {
    var finding: Finding = Finding(error)
    let file: [UInt8] = Array(piece.prefix { $0 != 0 })
    (finding.keyspace, finding.key) = (keyspace.description, file)
    finding.file = DamagedFile(keyspace: keyspace, key: Array(piece))
    if isNew("\(error.path ?? "") \(keyspace) \(file)") { add(finding) }
  }

  private func isNew(_ message: String) -> Bool {
    state.withLock { $0.messages.count < Self.kept && $0.messages.insert(message).inserted }
  }
}

/// Progress of an inspection, in bytes. Readable from any thread.
public final class InspectionMeter: Sendable {
  private let doneBytes = Atomic<UInt64>(0)
  private let totalBytes = Atomic<UInt64>(0)

  public init() {}

  public var done: UInt64 { doneBytes.load(ordering: .relaxed) }
  public var total: UInt64 { totalBytes.load(ordering: .relaxed) }

  func expect(_ bytes: UInt64) { totalBytes.wrappingAdd(bytes, ordering: .relaxed) }
  func advance(_ bytes: Int) { doneBytes.wrappingAdd(UInt64(bytes), ordering: .relaxed) }
}
