import StreamDiffCore
import StreamDiffStores
import StreamDiffSync

/// A client's write on its way to an owning store, with the contents that the store's feed may show because of it.
struct ForwardedWrite {
  /// A key that expires sooner may be gone before the copier has read its deadline.
  private static let shortLife = Duration.seconds(10)

  let write: StoreWrite
  /// What the ledger has to note, so that the copier does not report a direct write.
  let effects: [Operation]

  init(_ operation: Operation) {
    write = StoreWrite(operation)
    effects = Self.effects(of: operation)
  }

  /// A change of the deadline alone.
  /// - Parameter value: what the key was read to hold. The write expects it, so that its effect is known.
  init(setting deadline: KeyDeadline?, of key: [UInt8], holding value: [UInt8]?) {
    var hash = SHA256()
    let digest = value.map { EntryDigest.of(key: key, value: $0, using: &hash) }
    write = StoreWrite(key: key, expectation: digest.map { .digest($0) } ?? .any, change: .deadline(deadline))
    effects = value.map { Self.effects(of: Operation(key: key, value: $0, deadline: deadline)) } ?? []
  }

  private static func effects(of operation: Operation) -> [Operation] {
    guard let deadline = operation.deadline, deadline < .now + shortLife else { return [operation] }
    return [operation, Operation(key: operation.key, change: .delete)]
  }
}
