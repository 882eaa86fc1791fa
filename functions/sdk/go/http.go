//go:build millstream_http

package millstream

// The build sets the tag only if the function imports net/http, which doubles its size.

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

func init() {
	http.DefaultTransport = transport{}
	hasHTTP = true
}

// transport sends requests through the host, which owns timeouts and retries.
type transport struct{}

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
	if running == nil {
		return nil, errNotRunning
	}
	method := cmp.Or(request.Method, http.MethodGet)
	reply := running.request([]byte(method), []byte(request.URL.String()), headers.Bytes(), body.Bytes())
	status, _ := strconv.Atoi(string(reply.status))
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
