package import StreamDiffCore

/// What the comparison of a directory with a release leaves out on each side.
package struct ReleaseExclusions: Sendable {
  package private(set) var local: Exclusions
  package private(set) var stored: Exclusions

  /// A source loses what `publish` leaves out, but the version does not, so no ignore file can hide a shipped file. A
  /// deployed tree is compared in full, except for its shared paths. Blocks.
  /// - Parameter given: what the user excludes on both sides.
  package init(for path: String, adding given: Exclusions, notify: (String) -> Void) throws {
    let deployment = "\(path)/../.."
    if PathText.resolved("\(path)/..")?.hasSuffix("/trees") == true, Deployment.exists(at: deployment) {
      let shared = SharedLinks.remembered(at: deployment)
      local = try Exclusions(LocalPaths(excluded: given.texts, disposable: [], shared: shared).patterns)
      stored = local
    } else {
      var source = ReleaseSource(path, exclude: given.texts)
      source.baseKeeping = .never
      let options = try source.pushOptions(ReleaseOptions(), notify: notify)
      local = try Exclusions(options.exclude)
      stored = given
    }
    local.selection = given.selection
    stored.selection = given.selection
  }
}
