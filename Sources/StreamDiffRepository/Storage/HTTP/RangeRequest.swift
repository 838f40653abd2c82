/// One request of a download, for the bytes that it lacks (RFC 9110 §14).
struct RangeRequest: Sendable {
  let download: Download
  let range: Range<Int>

  init(for download: Download, upTo end: Int) {
    self.download = download
    range = download.position..<end
    download.beginResponse()
  }

  /// The value of `Range`; `nil` for an entire object, which every cache can store.
  var header: String? {
    if download.isWhole, range == download.range { return nil }
    return "bytes=\(range.lowerBound)-\(range.upperBound - 1)"
  }

  var statuses: [Int] { header == nil ? [200, 206] : [200, 206, 416] }

  /// Whether the download has all that it needs of this range.
  var isServed: Bool { download.isComplete || download.position >= range.upperBound }

  var hasProgressed: Bool { download.position - range.lowerBound >= StorageLimits.progressBytes }

  /// Gives the download the next part of a successful response.
  /// - Returns: `false`, and takes nothing, if the response has neither this range nor the object from its start.
  func take(_ response: HTTPResponse) -> Bool {
    guard statuses.contains(response.status) else { return false }
    var offset = response.consumedBytes
    if response.isPartial {
      offset += range.lowerBound
      guard response.headers[.contentRange]?.hasPrefix("bytes \(range.lowerBound)-") == true,
        offset + response.body.count <= range.upperBound, !response.exceedsLimit
      else { return false }
    }
    if response.consumedBytes == 0 { download.beginResponse() }
    if header != nil { download.wasRangeIgnored = !response.isPartial }
    download.receive(response.body, at: offset)
    return true
  }

  /// Adds the remedy to the error of a download that makes no progress.
  func explain(_ error: ObjectStoreError) -> ObjectStoreError {
    guard download.wasRangeIgnored == true else { return error }
    return ObjectStoreError(
      error.code,
      "\(error.detail); the server ignores Range, so each attempt starts at the first byte: "
        + "turn range requests on in the server and its proxies")
  }
}
