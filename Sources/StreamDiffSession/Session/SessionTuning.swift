public import StreamDiffCore
import Synchronization

/// The tunables of one session; they may change while it runs.
///
/// A sender follows `settings`, and the settings that its peer requests as far as its own operator has not set them. A
/// receiver requests `requestedSettings` from its peer, in hints.
public final class SessionTuning: Sendable {
  private struct State {
    var settings: AdaptationSettings
    var given: Set<Tunable>
    var requested: [Setting]
    var suggested: [Setting] = []
    /// What a client's user has set; `nil` on a server.
    var typed: Set<Tunable>?
    var onChange: (@Sendable () -> Void)?
  }

  private let state: Mutex<State>

  /// - Parameters:
  ///   - given: settings that no receiver's request overrules.
  ///   - requested: settings that a receiver requests from its sender.
  public init(
    _ settings: AdaptationSettings = AdaptationSettings(), given: Set<Tunable> = [], requested: [Setting] = []
  ) {
    state = Mutex(State(settings: settings, given: given, requested: requested))
  }

  /// For a push. Its minimums give way to the server's maximums.
  /// - Parameter typed: the tunables that the user has set. Only the server's operator can replace them.
  package static func ofClient(_ settings: AdaptationSettings, typed: Set<Tunable>) -> SessionTuning {
    let tuning = SessionTuning(settings)
    tuning.state.withLock { $0.typed = typed }
    return tuning
  }

  public var settings: AdaptationSettings { state.withLock { $0.settings } }

  /// Combines a sender's settings with those that its receiver requests.
  func negotiating(_ requested: [Setting], refused: CongestionControl?) -> SettingsNegotiation {
    state.withLock { state in
      let typed = state.typed?.map(\.rawValue)
      let requested = requested.filter { !$0.isSuggestion || typed?.contains($0.name) != true }
      let own = typed != nil ? Self.lowerMinimums(of: state.settings, to: requested) : state.settings
      return own.negotiating(requested, given: state.given, refused: refused)
    }
  }

  private static func lowerMinimums(of settings: AdaptationSettings, to requested: [Setting])
    -> AdaptationSettings
  {
    var (own, asked) = (settings, settings)
    for setting in requested {
      if let tunable = Tunable(rawValue: setting.name) { try? asked.set(tunable, to: setting.value) }
    }
    if asked.chunkMax < own.chunkMin { try? own.set(.chunkMin, to: asked.text(of: .chunkMax)) }
    if asked.levelMax < own.levelMin { try? own.set(.levelMin, to: asked.text(of: .levelMax)) }
    return own
  }

  public var requestedSettings: [Setting] {
    state.withLock { state in
      state.requested
        + state.suggested.filter { setting in !state.requested.contains { $0.name == setting.name } }
    }
  }

  /// Also requests a setting from the sender, unless this side's operator or the sender's user has set that tunable.
  package func suggest(_ setting: Setting) {
    var setting = setting
    setting.isSuggestion = true
    let onChange = state.withLock { state in
      state.suggested = state.suggested.filter { $0.name != setting.name } + [setting]
      return state.onChange
    }
    onChange?()
  }

  public func change(to settings: AdaptationSettings, given: Set<Tunable> = [], requested: [Setting] = []) {
    let onChange = state.withLock { state in
      (state.settings, state.given, state.requested) = (settings, given, requested)
      return state.onChange
    }
    onChange?()
  }

  /// - Parameter body: called after each change, on any thread.
  func whenChanged(_ body: @escaping @Sendable () -> Void) { state.withLock { $0.onChange = body } }
}
