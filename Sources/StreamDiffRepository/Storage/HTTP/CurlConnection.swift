import CCurl
import Glibc
import StreamDiffCore
import Synchronization

/// A libcurl handle, which keeps its connection open between requests. One thread at a time may call `perform`.
final class CurlConnection: @unchecked Sendable {
  /// Collects the body of a response, or its headers, for libcurl's write callback.
  private final class Receiver {
    let easy: UnsafeMutableRawPointer
    let limit: Int
    /// The limit unless the status is a success.
    let errorLimit: Int
    var body: [UInt8] = []
    var exceedsLimit = false
    var chargedBytes = 0
    var meter: StorageMeter?
    var consume: (@Sendable (HTTPResponse) -> Bool)?
    var consumedBytes = 0

    var receivedBytes: Int { consumedBytes + body.count }

    init(easy: UnsafeMutableRawPointer, limit: Int, errorLimit: Int) {
      (self.easy, self.limit, self.errorLimit) = (easy, limit, errorLimit)
    }

    /// - Returns: the number of bytes taken. libcurl ends the transfer if that is not all of them.
    func receive(_ bytes: UnsafeRawBufferPointer) -> Int {
      let isSuccess = (200..<300).contains(streamdiff_curl_get_long(easy, CURLINFO_RESPONSE_CODE))
      let taken = bytes.prefix(max(0, (isSuccess ? limit : errorLimit) - receivedBytes))
      body.append(contentsOf: UnsafeRawBufferPointer(rebasing: taken))
      meter?.countArrival(of: taken.count)
      exceedsLimit = taken.count < bytes.count
      return taken.count
    }
  }

  /// Fewer system calls than with libcurl's default of 16 KiB.
  private static let bufferBytes = 256 << 10
  /// A transfer that stays below this many bytes per second for `StorageLimits.stallTimeout` has stalled.
  private static let stalledRate = 64

  fileprivate static let library: Result<streamdiff_curl, ObjectStoreError> = {
    var functions = streamdiff_curl()
    guard let reason = streamdiff_curl_load(&functions) else { return .success(functions) }
    return .failure(
      ObjectStoreError(
        .unsupported,
        "S3 and HTTP need libcurl 7.87 or later (Debian: apt install libcurl4): \(String(cString: reason))"))
  }()

  private let curl: streamdiff_curl
  private let easy: UnsafeMutableRawPointer
  /// Runs the transfers of `easy`, so that another thread can interrupt them.
  private let multi: UnsafeMutableRawPointer
  private let errorText: UnsafeMutablePointer<CChar>
  private let authorities: CertificateAuthorities
  private let isCancelled = Atomic(false)

  init(authorities: CertificateAuthorities) throws(ObjectStoreError) {
    curl = try Self.library.get()
    guard let easy = curl.easy_init(), let multi = curl.multi_init() else {
      throw ObjectStoreError(.failed, "libcurl is out of memory")
    }
    (self.easy, self.multi, self.authorities) = (easy, multi, authorities)
    errorText = .allocate(capacity: Int(CURL_ERROR_SIZE))
  }

  deinit {
    curl.easy_cleanup(easy)
    _ = curl.multi_cleanup(multi)
    errorText.deallocate()
  }

  /// Makes the current and every later request throw `CancellationError`. Any thread may call it.
  func cancel() {
    isCancelled.store(true, ordering: .sequentiallyConsistent)
    _ = curl.multi_wakeup(multi)
  }

  /// Sends a request, and blocks until its response is complete.
  func perform(_ request: HTTPRequest) throws -> HTTPResponse {
    let receiver = Receiver(
      easy: easy, limit: request.responseLimit, errorLimit: StorageLimits.errorBodyBytes)
    receiver.meter = request.meter
    receiver.consume = request.consume
    // libcurl keeps all trailers in memory, and older releases all headers, however many a server sends.
    let fields = Receiver(
      easy: easy, limit: StorageLimits.overheadBytes, errorLimit: StorageLimits.overheadBytes)
    var headers: UnsafeMutablePointer<curl_slist>?
    defer {
      curl.easy_reset(easy)
      curl.slist_free_all(headers)
      withExtendedLifetime((receiver, fields)) {}
    }
    for (name, value) in request.headers {
      guard let longer = curl.slist_append(headers, "\(name): \(value)") else {
        throw failure(CURLE_OUT_OF_MEMORY)
      }
      headers = longer
    }
    errorText.initialize(to: 0)
    try configureTransport()
    try configure(request)
    if let rate = request.meter?.throttle.rate { try configure(for: rate) }
    try check(streamdiff_curl_set_pointer(easy, CURLOPT_HTTPHEADER, headers))
    try deliverBody(to: receiver)
    // Without a callback of their own, the headers go to that of the body.
    try check(
      streamdiff_curl_set_pointer(easy, CURLOPT_HEADERDATA, Unmanaged.passUnretained(fields).toOpaque()))
    let code = try request.body.withUnsafeBytes { body in
      if request.method == .put || request.method == .post {
        try set(CURLOPT_POSTFIELDSIZE, body.count)
        // Without a pointer, libcurl would read the body from standard input.
        try check(
          streamdiff_curl_set_pointer(
            easy, CURLOPT_POSTFIELDS, body.baseAddress ?? UnsafeRawPointer(errorText)))
      }
      return try transfer(to: receiver)
    }
    guard let code, !fields.exceedsLimit else {
      throw HTTPFailure(
        cause: .permanent, wasSent: true,
        detail: "the response has over \(StorageLimits.overheadBytes) bytes in its headers or in a redirect")
    }
    guard code == CURLE_OK || code == CURLE_WRITE_ERROR && receiver.exceedsLimit else {
      throw failure(code, proxy: request.proxy)
    }
    let complete = response(in: receiver)
    if request.consume != nil, complete.isSuccess, complete.isCloseDelimited, receiver.receivedBytes == 0 {
      throw HTTPFailure(cause: .network, wasSent: true, detail: "the connection closed before the body")
    }
    return complete
  }

  /// Passes the body so far on, so that a broken connection or a kill does not lose it.
  private func offerBody(in receiver: Receiver) {
    guard let consume = receiver.consume, receiver.body.count >= StorageLimits.progressBytes else { return }
    let partial = response(in: receiver)
    guard partial.isSuccess, consume(partial) else { return }
    receiver.consumedBytes += receiver.body.count
    receiver.body = []
  }

  private func response(in receiver: Receiver) -> HTTPResponse {
    var response = HTTPResponse(
      status: streamdiff_curl_get_long(easy, CURLINFO_RESPONSE_CODE), body: receiver.body,
      exceedsLimit: receiver.exceedsLimit)
    response.consumedBytes = receiver.consumedBytes
    response.isCloseDelimited = header("content-length") == nil && header("transfer-encoding") == nil
    for name in HTTPResponse.Header.allCases { response.headers[name] = header(name.rawValue) }
    response.headers[.location] = streamdiff_curl_get_text(easy, CURLINFO_REDIRECT_URL).map {
      String(cString: $0)
    }
    return response
  }

  private func configureTransport() throws(HTTPFailure) {
    try check(streamdiff_curl_set_pointer(easy, CURLOPT_ERRORBUFFER, errorText))
    try set(CURLOPT_NOSIGNAL, 1)
    try set(CURLOPT_PROTOCOLS_STR, "http,https")
    // Each handle has one request in flight, so HTTP/2 has nothing to multiplex.
    try set(CURLOPT_HTTP_VERSION, Int(CURL_HTTP_VERSION_1_1))
    try set(CURLOPT_USERAGENT, "streamdiff")
    try set(CURLOPT_TCP_KEEPALIVE, 1)
    try set(CURLOPT_BUFFERSIZE, Self.bufferBytes)
    try set(CURLOPT_UPLOAD_BUFFERSIZE, Self.bufferBytes)
    try set(CURLOPT_CONNECTTIMEOUT, Int(StorageLimits.connectTimeout.components.seconds))
    try set(CURLOPT_LOW_SPEED_LIMIT, Self.stalledRate)
    try set(CURLOPT_LOW_SPEED_TIME, Int(StorageLimits.stallTimeout.components.seconds))
    guard authorities.file != nil || authorities.directory != nil else { return }
    try set(CURLOPT_CAINFO, authorities.file)
    try set(CURLOPT_CAPATH, authorities.directory)
    try set(CURLOPT_PROXY_CAINFO, authorities.file)
  }

  private func configure(_ request: HTTPRequest) throws(HTTPFailure) {
    try set(CURLOPT_URL, request.url)
    // With an empty text, libcurl uses no proxy, whatever the variables say.
    try set(CURLOPT_PROXY, request.proxy ?? "")
    if request.method != .get { try set(CURLOPT_CUSTOMREQUEST, request.method.rawValue) }
    // If a reused connection closes before the response, libcurl silently sends the request again.
    if !request.isRepeatable { try set(CURLOPT_FRESH_CONNECT, 1) }
    if let (credentials, region) = request.signer {
      precondition(!request.followsRedirects, "a redirect would disclose the session token")
      try set(CURLOPT_AWS_SIGV4, "aws:amz:\(region):s3")
      try set(CURLOPT_USERNAME, credentials.accessKey)
      try set(CURLOPT_PASSWORD, credentials.secretKey)
    }
    if let timeout = request.agentTimeout {
      try set(CURLOPT_TIMEOUT, Int(timeout.components.seconds))
    }
    if request.followsRedirects {
      try set(CURLOPT_FOLLOWLOCATION, 1)
      try set(CURLOPT_MAXREDIRS, StorageLimits.redirects)
      try set(CURLOPT_REDIR_PROTOCOLS_STR, request.url.hasPrefix("https:") ? "https" : "http,https")
    }
  }

  /// Makes each step of a transfer small, and allows for the time that it waits for other transfers.
  private func configure(for rate: ByteRate) throws(HTTPFailure) {
    let step: Int = max(16 << 10, Int(min(UInt64(Self.bufferBytes), rate.bytesPerSecond / 50)))
    try set(CURLOPT_BUFFERSIZE, step)
    try set(CURLOPT_UPLOAD_BUFFERSIZE, step)
    let wait: UInt64 = UInt64(StorageLimits.connections * Self.bufferBytes) / rate.bytesPerSecond
    try set(CURLOPT_LOW_SPEED_TIME, Int(StorageLimits.stallTimeout.components.seconds) + Int(wait))
  }

  /// Waits until the bytes of this transfer are within the rate. TCP then slows the server down as well.
  private func pace(_ receiver: Receiver) {
    guard let throttle = receiver.meter?.throttle, throttle.rate != nil else { return }
    let moved: Int = streamdiff_curl_get_long(easy, CURLINFO_SIZE_UPLOAD_T) + receiver.receivedBytes
    guard moved > max(Throttle.exemptBytes, receiver.chargedBytes) else { return }
    let end: ContinuousClock.Instant = throttle.charge(moved - exchange(&receiver.chargedBytes, with: moved))
    while .now < end, !isCancelled.load(ordering: .sequentiallyConsistent) {
      usleep(UInt32(min(0.05, max(0, (end - .now).seconds)) * 1e6))
    }
  }

  private func deliverBody(to receiver: Receiver) throws(HTTPFailure) {
    let writer: curl_write_callback = { bytes, _, count, context in
      // Unretained is sound: `perform` resets the handle before it releases the receiver.
      Unmanaged<Receiver>.fromOpaque(context!).takeUnretainedValue()
        .receive(UnsafeRawBufferPointer(start: bytes, count: count))
    }
    try check(streamdiff_curl_set_writer(easy, writer, Unmanaged.passUnretained(receiver).toOpaque()))
  }

  /// - Returns: `nil` if the body of a redirect is too long. libcurl discards it without a callback, and without a limit.
  private func transfer(to receiver: Receiver) throws(CancellationError) -> CURLcode? {
    guard curl.multi_add_handle(multi, easy) == CURLM_OK else { return CURLE_FAILED_INIT }
    defer { _ = curl.multi_remove_handle(multi, easy) }
    while !isCancelled.load(ordering: .sequentiallyConsistent) {
      var count: Int32 = 0
      guard curl.multi_perform(multi, &count) == CURLM_OK else { return CURLE_FAILED_INIT }
      offerBody(in: receiver)
      pace(receiver)
      if let done = curl.multi_info_read(multi, &count) { return done.pointee.data.result }
      let discarded = streamdiff_curl_get_long(easy, CURLINFO_SIZE_DOWNLOAD_T) - receiver.receivedBytes
      guard discarded <= StorageLimits.overheadBytes else { return nil }
      guard curl.multi_poll(multi, nil, 0, 1000, nil) == CURLM_OK else { return CURLE_FAILED_INIT }
    }
    throw CancellationError()
  }

  private func header(_ name: String) -> String? {
    var header: UnsafeMutablePointer<curl_header>?
    guard curl.easy_header(easy, name, 0, UInt32(CURLH_HEADER), -1, &header) == CURLHE_OK else { return nil }
    return header?.pointee.value.map { String(cString: $0) }
  }

  private func set(_ option: CURLoption, _ value: Int) throws(HTTPFailure) {
    try check(streamdiff_curl_set_long(easy, option, value))
  }

  /// libcurl copies the text.
  private func set(_ option: CURLoption, _ text: String?) throws(HTTPFailure) {
    try check(
      text?.withCString { streamdiff_curl_set_pointer(easy, option, $0) }
        ?? streamdiff_curl_set_pointer(easy, option, nil))
  }

  private func check(_ code: CURLcode) throws(HTTPFailure) {
    guard code == CURLE_OK else { throw failure(code) }
  }

  private func failure(_ code: CURLcode, proxy: String? = nil) -> HTTPFailure {
    let cause: HTTPFailure.Cause =
      switch code {
      case CURLE_OPERATION_TIMEDOUT: .timeout
      case CURLE_COULDNT_RESOLVE_HOST, CURLE_COULDNT_RESOLVE_PROXY, CURLE_COULDNT_CONNECT, CURLE_PROXY,
        CURLE_SSL_CONNECT_ERROR, CURLE_SEND_ERROR, CURLE_RECV_ERROR, CURLE_GOT_NOTHING, CURLE_PARTIAL_FILE:
        .network
      case CURLE_PEER_FAILED_VERIFICATION, CURLE_SSL_CACERT_BADFILE: .certificate
      default: .permanent
      }
    var text = String(cString: errorText)
    // A message about a malformed proxy address quotes its password, and may be cut off within it.
    if let proxy, text.firstRange(of: proxy.prefix(32)) != nil {
      return HTTPFailure(
        cause: .permanent, wasSent: false,
        detail:
          "https_proxy, http_proxy and all_proxy must have the form [SCHEME://][USER:PASSWORD@]HOST:PORT, "
          + "with a scheme that libcurl supports")
    }
    if text.isEmpty || text.contains("@") { text = String(cString: curl.easy_strerror(code)!) }
    return HTTPFailure(
      cause: cause, wasSent: streamdiff_curl_get_long(easy, CURLINFO_REQUEST_SIZE) > 0,
      detail: printable(text.utf8), isInHandshake: code == CURLE_SSL_CONNECT_ERROR)
  }
}

extension HTTPResponse {
  /// Reads a header in any of HTTP's date formats, as Unix seconds.
  func time(in header: Header) -> Int? {
    guard let text = headers[header], case .success(let curl) = CurlConnection.library else { return nil }
    let seconds = curl.getdate(text, nil)
    return seconds < 0 ? nil : seconds
  }
}
