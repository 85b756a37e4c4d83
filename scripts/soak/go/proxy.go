// Proxies that change responses as a newer server might. They leave the application's data alone.

package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
)

// addedLater is the new field's name, and the new enum value.
const addedLater = "added_later"

var (
	payloadFields = []string{"data", "error", "input", "output", "progress", "replay", "result"}
	// An object in one of these fields is a map, whose keys are not fields.
	mapFields = []string{"annotations", "extensions", "ids", "labels", "queues", "tier_weights", "trace_context"}
)

func addField(object map[string]any) {
	object[addedLater] = true
}

func replaceEnumValues(object map[string]any) {
	for _, field := range []string{"code", "effect", "outcome", "policy", "state"} {
		if _, found := object[field]; found {
			object[field] = addedLater
		}
	}
}

// proxy starts a proxy on loopback that applies change to every object in the server's responses.
func proxy(server string, change func(map[string]any)) *httptest.Server {
	target, err := url.Parse(server)
	check(err)
	return httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(request *httputil.ProxyRequest) { request.SetURL(target) },
		ModifyResponse: func(response *http.Response) error {
			if !strings.Contains(response.Header.Get("Content-Type"), "json") {
				return nil
			}
			defer response.Body.Close()
			decoder := json.NewDecoder(response.Body)
			decoder.UseNumber()
			var body any
			if err := decoder.Decode(&body); err != nil {
				return err
			}
			visit(body, change)
			changed, err := json.Marshal(body)
			response.Body = io.NopCloser(bytes.NewReader(changed))
			response.Header.Del("Content-Length")
			return err
		},
	})
}

func visit(value any, change func(map[string]any)) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			visit(item, change)
		}
	case map[string]any:
		for field, member := range value {
			_, isObject := member.(map[string]any)
			isMap := isObject && slices.Contains(mapFields, field)
			if !isMap && !slices.Contains(payloadFields, field) {
				visit(member, change)
			}
		}
		change(value)
	}
}
