import StreamDiffCore

/// Chooses between the certificate in use and the one in the files, by checking both as the other members would.
///
/// Open connections outlive a reload. Without this check, a certificate that the members refuse would go unnoticed until
/// they restart. The server's own CA file and roles stand in for those of the others.
///
/// A member keeps its previous certificate only while that passes, and meanwhile refuses an upgrade in place. A start
/// uses the files regardless, and changes of CAs and roles always take effect.
struct RenewalCheck: Sendable {
  /// Why the other members would refuse the certificate in the files.
  struct Finding: Equatable, Sendable, CustomStringConvertible {
    /// `nil` if the file no longer holds the certificate.
    let path: String?
    let problem: String
    /// When the previous certificate expires, if it stays in use.
    let keptUntil: String?

    var description: String {
      "the other members would refuse the certificate in \(path ?? "use"): it \(problem)"
        + (keptUntil.map { "; the previous certificate stays in use until \($0)" } ?? "")
    }

    /// What remains true after the files were replaced by ones that cannot be loaded.
    var afterFailedReload: Finding? {
      keptUntil == nil ? Finding(path: nil, problem: problem, keptUntil: nil) : nil
    }
  }

  /// Everything besides the files that decides the result.
  private struct Circumstances: Equatable {
    let roles: RolesFile
    let hosts: [String]?
    let areInDate: [Bool]
  }

  private let files: TLSFiles
  /// The newest version of the files that could be loaded.
  private var offered: TLSContexts
  private var inUse: TLSContexts
  private var lastChecked: Circumstances?
  private(set) var finding: Finding?

  init(_ contexts: TLSContexts, files: TLSFiles) {
    self.files = files
    offered = contexts
    inUse = contexts
  }

  /// - Parameters:
  ///   - loaded: a new version of the files, if they have changed.
  ///   - hosts: the names by which other members reach this server; `nil` if it has no peers.
  /// - Returns: the version to use from now on; `nil` to keep the current one.
  mutating func update(loaded: TLSContexts?, roles: RolesFile, hosts: [String]?) -> TLSContexts? {
    offered = loaded ?? offered
    let certificates = hosts == nil ? [] : offered.chain + inUse.chain + offered.authorities.certificates
    let now = Circumstances(roles: roles, hosts: hosts, areInDate: certificates.map { $0.timeProblem == nil })
    guard exchange(&lastChecked, with: now) != now || loaded != nil else { return nil }

    let problem = hosts.flatMap { self.problem(with: offered.chain, roles: roles, hosts: $0) }
    var kept: TLSContexts?
    if problem != nil, let hosts, self.problem(with: inUse.chain, roles: roles, hosts: hosts) == nil {
      kept = workingCertificateWithOfferedCAs()
    }
    finding = problem.map {
      Finding(path: files.certificate ?? "", problem: $0, keptUntil: kept?.chain.first?.expiry)
    }
    let next = kept ?? offered
    return exchange(&inUse, with: next) === next ? nil : next
  }

  /// A refused certificate must not delay the addition or removal of a CA.
  private func workingCertificateWithOfferedCAs() -> TLSContexts? {
    var source = inUse.source
    source.ca = offered.source.ca
    return source == inUse.source ? inUse : try? TLSContexts(source, files: files, purpose: .server)
  }

  /// - Returns: why a member would refuse `chain`, as the predicate of a sentence; `nil` if it would accept it.
  private func problem(with chain: [Certificate], roles: RolesFile, hosts: [String]) -> String? {
    guard let leaf = chain.first else { return "is missing" }
    let authorities = offered.authorities
    if let problem = authorities.problem(with: chain, for: .server) { return problem }
    if let problem = authorities.problem(with: chain, for: .client) { return problem }
    if let problem = hosts.lazy.compactMap({ leaf.problem(forHost: $0) }).first { return problem }
    let caller = Caller(authorities.identity(of: leaf), roles: roles)
    guard !caller.rights.allows(Permission(.node)) else { return nil }
    return "names \(caller), which needs the role node in \(files.rolesPath)"
  }
}
