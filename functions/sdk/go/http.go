//go:build millstream_http

package millstream

// The build sets the tag only if the function imports net/http, which doubles its size.

import (
	"bytes"
	"cmp"
	gocontext "context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

func init() {
	http.DefaultTransport = transport{}
	hasHTTP = true
}

// transport sends requests through the host, which repeats them until their deadline.
type transport struct{}

// timeoutError is the host's message for a request that has reached its deadline.
type timeoutError string

func (e timeoutError) Error() string { return string(e) }
func (timeoutError) Timeout() bool   { return true }
func (timeoutError) Unwrap() error   { return gocontext.DeadlineExceeded }

func (transport) RoundTrip(request *http.Request) (*http.Response, error) {
	var headers, body bytes.Buffer
	if request.Body != nil {
		defer request.Body.Close()
		if _, err := body.ReadFrom(request.Body); err != nil {
			return nil, err
		}
	}
	for name, values := range request.Header {
		for _, value := range values {
			if strings.ContainsAny(name, ":\r\n") || strings.ContainsAny(value, "\r\n") {
				return nil, fmt.Errorf("the header %q has an invalid name or a line break in its value", name)
			}
			headers.WriteString(strings.ToLower(name) + ":" + value + "\n")
		}
	}
	// As with Go's own transport, a caller that chooses the encoding also unpacks it.
	if request.Header.Get("Accept-Encoding") == "" && request.Header.Get("Range") == "" {
		headers.WriteString("@gunzip:\n")
	}
	if deadline, ok := request.Context().Deadline(); ok {
		fmt.Fprintf(&headers, "@timeout:%d\n", max(time.Until(deadline).Milliseconds()+1, 0))
	}
	if err := request.Context().Err(); err != nil {
		return nil, err
	}
	if running == nil {
		return nil, errNotRunning
	}
	method := cmp.Or(request.Method, http.MethodGet)
	reply := running.request([]byte(method), []byte(request.URL.String()), headers.Bytes(), body.Bytes())
	status, _ := strconv.Atoi(string(reply.status))
	if status == 0 && bytes.HasPrefix(reply.body, []byte("timed out")) {
		return nil, timeoutError(reply.body)
	}
	if status == 0 {
		return nil, errors.New(string(reply.body))
	}
	header := http.Header{}
	for line := range strings.Lines(string(reply.headers)) {
		name, value, _ := strings.Cut(line, ":")
		header.Add(name, strings.TrimSpace(value))
	}
	return &http.Response{
		Status:        string(reply.status) + " " + http.StatusText(status),
		StatusCode:    status,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        header,
		Body:          io.NopCloser(bytes.NewReader(reply.body)),
		ContentLength: int64(len(reply.body)),
		Request:       request,
	}, nil
}
