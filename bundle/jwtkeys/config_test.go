package jwtkeys

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	want := Settings{ttl: 5 * time.Minute, maxTTL: 5 * time.Minute, keyLifetime: day, algorithm: "ES256", maxAge: 5 * time.Minute}
	if got := *must(Parse(&Config{})); !reflect.DeepEqual(got, want) {
		t.Errorf("the defaults are %+v", got)
	}
	const issuer = "https://id.example"
	for c, message := range map[*Config]string{
		{TTL: "24h"}:                           "",
		{Issuer: "http://127.0.0.1:8081/a"}:    "",
		{TTL: "1s"}:                            "jwt.ttl",
		{TTL: "25h"}:                           "jwt.ttl",
		{TTL: "2500ms"}:                        "whole seconds",
		{TTL: "5"}:                             "jwt.ttl",
		{KeyLifetime: "1m"}:                    "jwt.keyLifetime",
		{KeyType: "HS256"}:                     "jwt.keyType",
		{Issuer: "id.example"}:                 "expected a URL",
		{Issuer: issuer + "/a "}:               "without spaces",
		{Issuer: "http://id.example"}:          "https",
		{Issuer: "https://u:p@id.example"}:     "user information",
		{Issuer: issuer + "?"}:                 "query",
		{Issuer: issuer + "/a/../b"}:           "segment",
		{Issuer: issuer + "//"}:                "segment",
		{Discovery: DiscoveryConfig{":1", ""}}: "requires jwt.issuer",
		{Issuer: issuer, Discovery: DiscoveryConfig{"8081", ""}}: "jwt.discovery.listen",
		{Issuer: issuer, Discovery: DiscoveryConfig{"", "0s"}}:   "jwt.discovery.maxAge",
	} {
		_, err := Parse(c)
		if (err == nil) != (message == "") || (err != nil && !strings.Contains(err.Error(), message)) {
			t.Errorf("%+v: %v; want %q", c, err, message)
		}
	}
}
