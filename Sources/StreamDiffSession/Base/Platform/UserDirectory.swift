import Glibc

/// This program's directories under the XDG Base Directory Specification.
package enum UserDirectory {
  case cache, configuration, state

  /// The specification treats a relative path as unset.
  package static func absolutePath(in variable: String) -> String? {
    getenv(variable).map { PathText.string(cString: $0) }.flatMap { $0.hasPrefix("/") ? $0 : nil }
  }

  /// The directory of the scan caches; `nil` if they are off.
  package static var scans: String? {
    func variable(_ name: String) -> String? { getenv(name).map { PathText.string(cString: $0) } }
    if let chosen = variable("STREAMDIFF_CACHE_DIR") { return chosen.isEmpty ? nil : chosen }
    return cache.path(home: variable("HOME")).map { $0 + "/scans" }
  }

  /// - Returns: `nil` if neither the directory's variable nor the home directory is set.
  package func path(home: String? = UserDirectory.absolutePath(in: "HOME")) -> String? {
    let (variable, standard) =
      switch self {
      case .cache: ("XDG_CACHE_HOME", "/.cache")
      case .configuration: ("XDG_CONFIG_HOME", "/.config")
      case .state: ("XDG_STATE_HOME", "/.local/state")
      }
    let base = Self.absolutePath(in: variable) ?? home.map { $0 + standard }
    guard let base, base.hasPrefix("/") else { return nil }
    return base + "/streamdiff"
  }
}
