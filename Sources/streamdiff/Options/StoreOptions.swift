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

  @Option(
    help: ArgumentHelp(
      """
      Lines NAME = VALUE with the store's user, password, ca, cert and key. Also STREAMDIFF_STORE_USER and \
      STREAMDIFF_STORE_PASSWORD.
      """, valueName: "file"))
  var storeCredentials: String?

  @Option(
    help: ArgumentHelp("The column family to read from rocksdb:DIR. Default: default.", valueName: "name"))
  var columnFamily: String?

  func validate(for location: String?, hasFormat: Bool = false) throws {
    if hasFormat, let location, StoreAddress.isURL(location) || RocksDBSource.path(in: location) != nil {
      throw ValidationError("--key, --values, --file and --archive need a path, not a store")
    }
    if let path = location.flatMap(RocksDBSource.path(in:)) {
      guard !path.isEmpty else { throw ValidationError("name the database's directory: rocksdb:DIR") }
      guard storeCredentials == nil else { throw ValidationError("rocksdb:DIR takes no --store-credentials") }
    } else if columnFamily != nil {
      throw ValidationError("--column-family needs rocksdb:DIR")
    } else if let location, StoreAddress.isURL(location) {
      do { _ = try StoreAddress(location) } catch { throw ValidationError(error.detail) }
    } else if prefix != nil || storeCredentials != nil {
      throw ValidationError(
        "--prefix and --store-credentials need a store: etcd://HOST:PORT or redis://HOST:PORT")
    }
  }

  /// - Returns: `nil` if the location is a path.
  func source(_ location: String, _ server: ServerOptions) throws -> (any ExternalSource)? {
    guard let path = RocksDBSource.path(in: location) else { return try destination(location, server) }
    return RocksDBSource(path: path, family: columnFamily, prefix: try keyBytes(prefix ?? "")) {
      Output.complain($0)
    }
  }

  /// - Returns: `nil` if the location is a path.
  func destination(_ location: String, _ server: ServerOptions) throws -> (any ExternalDestination)? {
    guard StoreAddress.isURL(location) else { return nil }
    var credentials = try StoreCredentials(file: storeCredentials, allowsCleartext: server.insecure)
    credentials.fallback.user = credentials.fallback.user ?? Self.variable("STREAMDIFF_STORE_USER")
    credentials.fallback.password =
      credentials.fallback.password ?? Self.variable("STREAMDIFF_STORE_PASSWORD")
    let scope = StoreScope(prefix: try keyBytes(prefix ?? ""))
    return StoreTransfer(
      try StoreAddress(location).open(scope: scope, credentials: credentials, timeout: Self.timeout))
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
  }
}
