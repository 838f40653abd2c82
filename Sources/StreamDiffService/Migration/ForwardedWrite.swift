import StreamDiffCore
import StreamDiffStores

/// A client's write on its way to an owning store, with the contents that the store's feed may show because of it.
struct ForwardedWrite {
  let write: StoreWrite
  /// What the ledger has to note, so that the copier does not report a direct write.
  let effects: [Operation]

  init(_ operation: Operation) {
    write = StoreWrite(operation)
    effects = [operation]
  }

  /// A change of the deadline alone.
  /// - Parameter value: what the key was read to hold. The write expects it, so that its effect is known.
  init(setting deadline: KeyDeadline?, of key: [UInt8], holding value: [UInt8]?) {
    var hash = SHA256()
    let digest = value.map { EntryDigest.of(key: key, value: $0, using: &hash) }
    write = StoreWrite(key: key, expectation: digest.map { .digest($0) } ?? .any, change: .deadline(deadline))
    effects = value.map { [Operation(key: key, value: $0, deadline: deadline)] } ?? []
  }
}
