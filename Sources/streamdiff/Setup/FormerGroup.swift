import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// Asks whether the group of a server that `init --restore` brings back still serves. A restore beside it would split the machines
/// between two groups.
struct FormerGroup {
  private static let timeout = Duration.seconds(20)

  private let setup: ServerSetup
  private let files: TLSFiles
  /// Where members may answer; empty if nothing shows that the server has been in a group.
  private var contacts: [ServerAddress] = []
  /// The addresses at which clients are known to look for the group, beside those that it lists itself.
  private var tokenAddresses: [ServerAddress] = []

  /// - Parameters:
  ///   - recorded: the group's addresses according to the backup. A new host may have no other source of them.
  ///   - setup: has its credentials in place.
  init(of formerSetups: [ServerSetup], at recorded: [ServerAddress] = [], restoredAs setup: ServerSetup)
    throws
  {
    self.setup = setup
    contacts = recorded
    tokenAddresses = recorded
    guard PathText.exists(setup.caKeyPath) else {
      files = TLSFiles(certificate: setup.certificatePath, key: setup.keyPath, ca: setup.caPath)
      for former in formerSetups { add(former.otherMembers, knownTo: former.address) }
      return
    }
    let issuer = TokenIssuer(setup.directory)
    files = try issuer.probe(role: .node, servers: ["\(setup.address)"])
    for former in formerSetups { add(former.otherMembers, knownTo: former.address) }
    // A copy may be older than the group. Commands on this host may have learned its addresses since.
    for address in formerSetups.map(\.address) + [setup.address] {
      guard let token = try issuer.probe(role: .node, servers: ["\(address)"]).token else { continue }
      add(AddressBook(for: token) { _ in }.fallbacks, knownTo: address)
    }
  }

  private mutating func add(_ members: [ServerAddress], knownTo address: ServerAddress) {
    guard !members.isEmpty else { return }
    tokenAddresses.append(address)
    for server in members + [address] where !contacts.contains(server) { contacts.append(server) }
  }

  /// Refuses a restore at an address of a group that has a quorum, and warns of one at any other address.
  func check() async throws {
    guard !contacts.isEmpty else { return }
    var addresses = tokenAddresses.map(\.description)
    let living: String
    do {
      let answer = try await withDeadline(.now + Self.timeout) { try await ask() }
      guard let (members, announced) = answer else { return }
      addresses += members + announced
      living = "the group at \(members.joined(separator: ", ")) still has a quorum"
    } catch {
      guard ClientFailure(error).kind == .refused, let member = try await denyingMember() else { return }
      living = "the group that has barred or revoked this host's key still runs at \(member)"
    }
    if addresses.contains(where: { $0.lowercased() == "\(setup.address)".lowercased() }) {
      throw ClientFailure.unchanged(
        "\(living), and its machines look for it at \(setup.address). To add this host again, use `streamdiff invite "
          + "--member` and `streamdiff init --join`. To replace the group, stop its members first; for a drill, give "
          + "another --address")
    }
    Output.complain(
      "warning: \(living), and this restore starts a separate one: let no address in the tokens lead to this host"
    )
  }

  private func denyingMember() async throws -> ServerAddress? {
    let probe = try AccessProbe(files)
    for server in contacts {
      if case .denied = await probe.ask(server) { return server }
    }
    return nil
  }

  private func ask() async throws -> (members: [String], announced: [String]) {
    try await StreamDiffClient.forSetup(contacts, files: files, retries: true).opened().closing { client in
      // Only a group with a quorum answers this read.
      let announcement = try await client.announcement()
      let members = try await client.members()
      return (members.map(\.address), announcement.addresses)
    }
  }
}
