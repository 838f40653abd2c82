import StreamDiffCore

/// Saves the `AddressList` of a token's group. Calls block.
///
/// Each pair of a CA and an address in the token has its own copy. So a new token that shares one pair finds the list, and two
/// groups with one CA keep theirs apart.
struct AddressStore: Sendable {
  /// The first that can be written holds the list.
  private let directories: [PrivateDirectory]
  private let names: [Digest]

  init(for token: AccessToken, suffix: String) {
    names = token.servers.flatMap { server in token.authorities.map { SHA256.digest($0 + Array(server.utf8)) }
    }
    directories = Self.directories(suffix: suffix)
  }

  /// Where a client may keep what it learns of its groups, in the order of preference.
  static func directories(suffix: String) -> [PrivateDirectory] {
    // The state directory of another unit may be the very tree that the command copies.
    let service = UserDirectory.absolutePath(in: "STATE_DIRECTORY").flatMap {
      $0.contains("/streamdiff-deploy/") ? $0 : nil
    }
    let parents: [String?] = [service, UserDirectory.state.path(), UserDirectory.scans]
    return parents.compactMap(\.self).map { PrivateDirectory($0 + "/addresses", suffix: suffix) }
  }

  func load(warn: (String) -> Void) -> AddressList? {
    for directory in directories {
      for name in names {
        guard let bytes = directory.peek(name, limit: AddressList.maximumFileBytes) else { continue }
        if let list = AddressList(file: bytes) { return list }
        let path = printable(PathText.bytes(directory.path(of: name)))
        warn("ignoring the damaged fallback addresses in \(path); the server's next answer replaces them")
      }
    }
    return nil
  }

  /// Writes only what has changed, and creates no file for an empty list.
  func save(_ list: AddressList) throws {
    var failure: (any Error)?
    for directory in directories {
      do {
        for name in names where needsUpdate(name, in: directory, to: list) {
          try directory.write(list.file, as: name, isDurable: true)
        }
        // An empty list may have written nothing here, while a later directory has the copy.
        if !list.addresses.isEmpty { return }
      } catch {
        failure = failure ?? error
      }
    }
    if let failure { throw failure }
  }

  private func needsUpdate(_ name: Digest, in directory: PrivateDirectory, to list: AddressList) -> Bool {
    guard let saved = directory.peek(name, limit: AddressList.maximumFileBytes) else {
      return !list.addresses.isEmpty
    }
    return saved != list.file
  }
}
