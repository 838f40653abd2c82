import Glibc
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport

/// `init --empty`: lets the server of an existing setup start once without data, as a single server.
struct EmptyStart {
  let installer: ServerInstaller
  /// Whether the directory is that of the setup. Otherwise `serve` needs `--data-dir`.
  let usesOwnDirectory: Bool
  private let stored: ServerSetup

  init(in directory: String, dataDirectory: String?) throws {
    guard let stored = try ServerSetup(in: directory) else {
      throw ClientFailure.unchanged(
        "\(directory) has no setup: run `streamdiff init HOST`, or name one with --setup")
    }
    self.stored = stored
    let data: String = dataDirectory ?? stored.dataDirectory
    usesOwnDirectory = stored.keepsData(in: data)
    installer = ServerInstaller(
      in: directory, address: stored.address, listen: stored.listen, dataDirectory: data)
  }

  func run() async throws {
    let data: String = installer.setup.dataDirectory
    SystemTools.useStandardUmask()
    guard try DataDirectory.use(of: data) != .used else {
      throw ClientFailure.unchanged("\(data) is not empty: start the server, or move the content away")
    }
    try installer.checkSettings()
    try await installer.checkStopped()
    try await FormerGroup(of: [stored], restoredAs: stored).check()
    try installer.removeLeftovers()
    try await installer.prepareDataDirectory(for: try await installer.serverUser())
    if usesOwnDirectory { try stored.forgetGroup() }
    guard try stored.memberNode() == nil else {
      throw ClientFailure(
        .refused,
        "\(stored.directory) is the setup of a member, which would wait for its group: run this command as the owner of "
          + "that directory, and without another --data-dir")
    }
    try installer.allowEmptyStart()
  }
}

extension ServerInstaller {
  /// Removes what a server has written that never got any data.
  func removeLeftovers() throws {
    for path in try DataDirectory.leftovers(in: setup.dataDirectory) where unlink(path) != 0 {
      throw ClientFailure(.failed, "cannot remove \(path): \(String(cString: strerror(errno)))")
    }
  }

  /// Makes the data directory `.reserved`, unless it has been used.
  func allowEmptyStart() throws {
    let data: String = setup.dataDirectory
    guard try DataDirectory.use(of: data) == .missing else { return }
    var owner = stat()
    stat(data, &owner)
    let isRoot: Bool = geteuid() == 0
    // The directory is private, and may still be given to another user.
    let access = CredentialFile.Access(
      mode: 0o666, user: isRoot ? owner.st_uid : nil, group: isRoot ? owner.st_gid : nil)
    let path = "\(data)/\(DataDirectory.lockName)"
    try CredentialFile.replace(path, [], access: access)
  }
}
