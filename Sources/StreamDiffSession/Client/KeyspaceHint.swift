import StreamDiffCore
import StreamDiffTransport

extension StreamDiffClient {
  /// The longest time by which a hint may delay its error.
  private static let hintTimeout: Duration = .seconds(2)
  private static let hintedKeyspaces: Int = 10

  package static let noKeyspaceHint: String = " (none is available)"

  /// Adds the existing keyspaces to an error which says that one does not exist. The names come from the server's
  /// status, which has only those that the caller may see.
  package func addingKeyspaceHint(to error: any Error) async -> any Error {
    guard let failure = error as? ClientFailure, let missing = failure.missingKeyspace?.description,
      !failure.isTransient,
      let names = try? await withDeadline(
        .now + Self.hintTimeout, { try await self.keyspaces().map(\.name) }),
      !names.contains(missing)
    else { return error }
    // Names that begin like the missing one come first, so that a long list still shows the likely one.
    func rank(_ name: String) -> (Int, String) { (-zip(name, missing).prefix { $0 == $1 }.count, name) }
    let listed = names.sorted { rank($0) < rank($1) }.prefix(Self.hintedKeyspaces).map { printable($0.utf8) }
    let rest = names.count > listed.count ? " and \(names.count - listed.count) more" : ""
    let hint =
      names.isEmpty ? Self.noKeyspaceHint : " (available: \(listed.joined(separator: ", "))\(rest))"
    return failure.adding(hint: hint)
  }
}
