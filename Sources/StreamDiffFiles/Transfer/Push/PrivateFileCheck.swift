import StreamDiffCore

/// Keeps a push from sending what a release would leave out. A push may be a backup, so it leaves nothing out by itself.
/// All functions block.
struct PrivateFileCheck: Sendable {
  let options: PushOptions

  /// - Parameter found: what a walk has found. After its first, a follower's walk finds only what has changed.
  func check(_ found: [FoundEntry], in location: TreeLocation) throws(ClientFailure) {
    guard location.file == nil else { return }
    if !options.allowed.contains(.ignored) { try checkIgnoreFile(found, in: location.path) }
    guard options.refusesGit, !options.allowed.contains(.git) else { return }
    let name = ArraySlice(".git".utf8)
    guard let git = found.first(where: { $0.path.split(separator: UInt8(ascii: "/")).contains(name) }) else {
      return
    }
    throw ClientFailure(
      .refused,
      "nothing was pushed, because every reader of the repository would get the history and the credentials in "
        + "\(printable(git.path)): add --exclude .git, or \(Danger.git.flag) to send it")
  }

  private func checkIgnoreFile(_ found: [FoundEntry], in directory: String) throws(ClientFailure) {
    let path = PatternFile.ignoreFile(in: directory)
    let everything = "\(Danger.ignored.flag) to send everything"
    let rules: Exclusions
    do {
      guard let patterns = try PatternFile.ignored(in: directory) else { return }
      rules = try Exclusions(patterns)
    } catch {
      throw ClientFailure(
        .refused, "nothing was pushed: \(ClientFailure(error).detail); or add \(everything)")
    }
    let named = found.filter { $0.kind != .directory && rules.contains($0.path) }.map(\.path)
    guard !named.isEmpty else { return }
    let argument = shellCommandLine([path.hasPrefix("-") ? "./" + path : path])
    throw ClientFailure(
      .refused,
      "nothing was pushed, because \(ExcludeFile.ignoreFile) names \(NameList.text(named)): add --exclude-from "
        + "\(argument) to obey that file, or \(everything)")
  }
}
