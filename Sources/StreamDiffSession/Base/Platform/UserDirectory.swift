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
    guard let chosen = getenv("STREAMDIFF_CACHE_DIR").map({ PathText.string(cString: $0) }) else {
      return cache.path().map { $0 + "/scans" }
    }
    return chosen.isEmpty ? nil : chosen
  }

  /// A service without `HOME` finds its account's cache and state, but not the credentials of that account's shell.
  /// - Returns: `nil` if neither the directory's variable nor a home directory is known.
  package func path() -> String? {
    lazy var home: String? =
      Self.absolutePath(in: "HOME") ?? (self == .configuration ? nil : UserName.ownHome)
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
