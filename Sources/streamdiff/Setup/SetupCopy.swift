import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// A copy of a setup directory, or of its `ca.key` alone. Its owners and modes do not matter.
struct SetupCopy {
  private static let files = ["ca.crt", "roles.conf", "\(ServerSetup.nodeName).crt"]
  /// A restore makes these again, or does not need them.
  private static let replaced = [
    ".", "..", "data", "invitations", "\(ServerSetup.nodeName).key", ServerSetup.fileName,
    ServerSetup.memberName,
  ]

  /// `nil` for `ca.key` alone.
  private let directory: String?
  private let keyPath: String

  init(_ path: String) throws(ClientFailure) {
    directory = PathText.exists(path + "/.") ? path : nil
    keyPath = directory.map { $0 + "/ca.key" } ?? path
    guard PathText.exists(keyPath) else {
      throw .unchanged(
        "\(keyPath) does not exist: give a copy of the first server's setup directory, or of its ca.key")
    }
  }

  func settings() throws -> ServerSetup? { try directory.flatMap { try ServerSetup(in: $0) } }

  private static func read(_ path: String) throws -> [UInt8]? {
    try CredentialFile.readIfPresent(path, maximumBytes: TokenRecord.maximumFileBytes)
  }

  /// Copies the files that the setup lacks. Those in place stay, because they may hold later revocations.
  func fill(_ installer: ServerInstaller) throws {
    let setup = installer.setup
    let key = try CredentialFile.read(keyPath)
    if let present = try CredentialFile.readIfPresent(setup.caKeyPath) {
      guard present == key else {
        throw ClientFailure.unchanged(
          "\(setup.directory) has another CA: move it away, or choose another directory with --setup")
      }
    } else {
      if !PathText.exists(setup.caPath) { try installer.checkAbsent(setup.files) }
      try CredentialFile.createParents(of: setup.caKeyPath)
      try CredentialFile.replace(setup.caKeyPath, key, access: .init(mode: 0o600))
    }
    guard let directory else { return }
    for name in try Self.files + ServerSetup.tokenFiles(in: directory) {
      guard let bytes = try Self.read("\(directory)/\(name)") else { continue }
      // The restore makes an empty certificate file again. An empty roles.conf has a meaning.
      if bytes.isEmpty, name.hasSuffix(".crt") { continue }
      let target = "\(setup.directory)/\(name)"
      if let present = try Self.read(target) {
        if target == setup.rolesPath, present != bytes {
          Output.complain("kept \(target), which differs from the copy")
        }
        continue
      }
      try CredentialFile.createParents(of: target)
      try CredentialFile.replace(target, bytes, access: .init(mode: 0o644))
    }
    let left = try CredentialFile.names(in: directory).filter {
      !Self.replaced.contains($0) && !PathText.exists("\(setup.directory)/\($0)")
    }
    guard !left.isEmpty else { return }
    Output.complain(
      "the server does not need these files, so they were not copied: \(left.joined(separator: ", "))")
  }
}

/// Remembers which files of a setup exist, so that a failed restore can remove those that it has added.
struct SetupInventory {
  private let setup: ServerSetup
  private var present: Set<String> = []

  init(of setup: ServerSetup) throws {
    self.setup = setup
    var status = stat()
    present = Set(try paths().filter { lstat($0, &status) == 0 })
  }

  func removeAdditions() throws {
    // `remove` leaves a directory that has other files.
    for path in try paths() where !present.contains(path) { remove(path) }
  }

  /// Each directory comes after its content.
  private func paths() throws -> [String] {
    let tokens = try ServerSetup.tokenFiles(in: setup.directory) + ["tokens"]
    return setup.files + tokens.map { "\(setup.directory)/\($0)" } + [setup.directory]
  }
}
