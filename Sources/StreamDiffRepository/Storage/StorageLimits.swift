/// The bounds on requests to a store and on its responses.
package enum StorageLimits {
  /// S3's limit for a key.
  static let nameBytes = 1024
  /// Enough for 16 TiB in full objects. The names of a listing are held in memory.
  static let listedObjects = 1_000_000
  /// A page has at most 1,000 keys, of at most 1 KiB each, with their metadata and escapes.
  package static let listingPageBytes = 4 << 20
  /// The part of an error response that is read for its code and message.
  static let errorBodyBytes = 16 << 10
  /// The headers and trailers of a response, including its redirects; and the body of each redirect.
  static let overheadBytes = 256 << 10
  /// Objects in flight. Each is held in memory until it is stored.
  package static let parallelUploads = 4
  static let parallelDeletes = 8
  /// HTTP requests in flight, each with a thread and a connection. Further requests wait.
  static let connections = 8
  static let connectTimeout = Duration.seconds(10)
  /// How long a request may make no progress.
  static let stallTimeout = Duration.seconds(30)
  /// A broken response that has brought this many new bytes does not count against the retries of its download.
  static let progressBytes = 4 << 10
  /// The pause before such a download continues.
  static let continuationPause = Duration.milliseconds(50)
  /// How long a writer waits for the lock of a directory. Its holder only compares and renames a file.
  static let lockTimeout = Duration.seconds(30)
  /// The largest file that a directory reads to check the condition of a put. No head is this large.
  static let comparedBytes = 16 << 20
  static let redirects = 5
  /// The size of an AWS credentials or configuration file.
  static let profileFileBytes = 1 << 20
  /// The output of a credential process, a web identity token, and a response of STS.
  static let credentialBytes = 64 << 10
  /// How long a credential process may run. The AWS SDK for Go allows the same.
  package static let credentialProcessTimeout = Duration.seconds(60)
  /// The size of the file of `--header-file`.
  static let headerFileBytes = 16 << 10
}
