/// The size limits of a repository's objects.
package enum RepositoryLimits {
  /// Small enough for a single PUT, so that no upload needs several parts.
  package static let objectBytes: Int = 16 << 20
}
