import ArgumentParser
import StreamDiffService
import StreamDiffStores

/// SOURCE, DEST or PATH on the command line. `StoreOptions` checks it and turns it into a `TransferLocation`.
struct LocationArgument: ExpressibleByArgument {
  enum Kind {
    /// A path or a standard stream.
    case local(TransferLocation)
    /// A malformed address is reported later, because ArgumentParser would quote it with its password.
    case store(Result<StoreAddress, StoreError>)
    case rocksDB(directory: String)
  }

  static var defaultCompletionKind: CompletionKind { .file() }

  /// As the user typed it.
  let text: String
  let kind: Kind

  init(argument: String) {
    text = argument
    if let directory = RocksDBSource.path(in: argument) {
      kind = .rocksDB(directory: directory)
    } else if StoreAddress.isURL(argument) {
      do { kind = .store(.success(try StoreAddress(argument))) } catch { kind = .store(.failure(error)) }
    } else {
      kind = .local(TransferLocation(argument: argument))
    }
  }

  var local: TransferLocation? { if case .local(let location) = kind { location } else { nil } }
  var rocksDBDirectory: String? { if case .rocksDB(let directory) = kind { directory } else { nil } }
  var isStream: Bool { if case .local(.stream) = kind { true } else { false } }
}
