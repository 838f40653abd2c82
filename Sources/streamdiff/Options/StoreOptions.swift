import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffStores

/// Options of `push`, `pull` and `verify` for a location in etcd, Redis or RocksDB.
struct StoreOptions: ParsableArguments {
  /// Long enough for a page of values on a slow link.
  private static let timeout = Duration.seconds(30)

  @Option(help: "Use only keys that start with this. All others stay as they are on both sides.")
  var prefix: String?

  @Flag(help: "Include keys that expire, with their deadlines. Needs Redis 7 or Valkey.")
  var ttl = false

  @Option(
    help: ArgumentHelp(
      """
      A section [ADDRESS] for each store, with lines NAME = VALUE for user, password, sentinel-user, sentinel-password, \
      ca, cert, key and insecure. Also STREAMDIFF_STORE_USER and STREAMDIFF_STORE_PASSWORD.
      """, valueName: "file"))
  var storeCredentials: String?

  @Option(
    help: ArgumentHelp("The column family to read from rocksdb:DIR. Default: `default`.", valueName: "name"))
  var columnFamily: String?

  func validate(for location: LocationArgument?, hasFormat: Bool = false) throws {
    if hasFormat, let location, location.local == nil {
      throw ValidationError("--key, --values, --file and --archive need a path, not a store")
    }
    if columnFamily != nil, location?.rocksDBDirectory == nil {
      throw ValidationError("--column-family needs rocksdb:DIR")
    }
    if ttl { try validateTTL(for: location) }
    switch location?.kind {
    case .rocksDB(let directory):
      guard !directory.isEmpty else { throw ValidationError("name the database's directory: rocksdb:DIR") }
      guard storeCredentials == nil else { throw ValidationError("rocksdb:DIR takes no --store-credentials") }
    case .store(.failure(let error)): throw ValidationError(error.detail)
    case .store(.success): break
    case .local, nil:
      guard prefix == nil, storeCredentials == nil else {
        throw ValidationError(
          "--prefix and --store-credentials need a store: etcd://HOST:PORT or redis://HOST:PORT")
      }
    }
  }

  private func validateTTL(for location: LocationArgument?) throws {
    guard case .store(let address) = location?.kind else {
      throw ValidationError(
        "--ttl needs a Redis: redis://HOST:PORT. An export file carries its deadlines without --ttl")
    }
    if (try? address.get())?.kind == .etcd { throw ValidationError(StoreError.leases.detail) }
  }

  func location(_ argument: LocationArgument, _ server: ServerOptions, for use: StoreUse = .verify) throws
    -> TransferLocation
  {
    switch argument.kind {
    case .local(let location): location
    case .store(let address): .external(try store(at: address.get(), server, for: use))
    case .rocksDB(let directory): .external(try rocksDB(in: directory))
    }
  }

  func rocksDB(in directory: String) throws -> RocksDBSource {
    RocksDBSource(path: directory, family: columnFamily, prefix: try keyBytes(prefix ?? "")) {
      Output.complain($0)
    }
  }

  private func store(at address: StoreAddress, _ server: ServerOptions, for use: StoreUse) throws
    -> StoreTransfer
  {
    var credentials = try StoreCredentials(file: storeCredentials, allowsCleartext: server.insecure)
    credentials.fallback.user = credentials.fallback.user ?? Self.variable("STREAMDIFF_STORE_USER")
    credentials.fallback.password =
      credentials.fallback.password ?? Self.variable("STREAMDIFF_STORE_PASSWORD")
    let scope = StoreScope(prefix: try keyBytes(prefix ?? ""), carriesDeadlines: ttl)
    let store = try address.open(scope: scope, credentials: credentials, timeout: Self.timeout)
    return StoreTransfer(store, for: use) { Output.complain($0) }
  }

  private static func variable(_ name: String) -> String? {
    getenv(name).flatMap { $0.pointee == 0 ? nil : String(cString: $0) }
  }
}

extension UnsupportedKeys {
  var json: [JSON] { listed.map { JSON.skipped($0.path, $0.reason) } }

  func complain() {
    guard count > 0 else { return }
    Output.complain("skipped \(count) that cannot be carried over; they stay as they are on both sides:")
    for entry in listed { Output.note("  \(printable(entry.path)): \(entry.reason)\n") }
    if count > listed.count { Output.note("  and \(count - listed.count) more\n") }
    // The transfer gave this advice when it met the first such key, but a long list pushes it out of sight.
    if listed.count > 10, listed.contains(where: { $0.reason == UnsupportedReason.ttl.description }) {
      Output.complain(UnsupportedReason.ttlAdvice)
    }
  }
}
