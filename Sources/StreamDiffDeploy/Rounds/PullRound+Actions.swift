/// What a round must know about an action before it performs it.
extension DeploymentMachine.Action {
  /// The cache of a large tree takes time to write. A switch does not wait for that, and the steps after it change the stamps.
  var keepsCacheInMemory: Bool {
    switch self {
    case .confirm, .switchTree, .prune, .prepare: true
    default: false
    }
  }

  var providesTree: Bool {
    switch self {
    case .build, .reuseKeptTree, .reuseEditedTree: true
    default: false
    }
  }

  var goesBack: Bool {
    if case .goBack = self { true } else { self == .fallBack }
  }
}
