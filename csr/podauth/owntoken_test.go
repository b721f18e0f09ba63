package podauth

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestLacksSigningKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claims := tokentest.Claims()
		claims["aud"] = []string{"https://kubernetes.default.svc"}
		token := tokentest.File(t, []byte(tokentest.Sign(t, "rsa", "rsa", jose.RS256, claims)+"\n"))
		keys := tokentest.File(t, tokentest.KeySet(t, "p256"))
		c := newCluster(t, Config{JWKSFile: keys})
		go c.ownToken.run(t.Context(), token)
		synctest.Wait()
		if !c.LacksSigningKey() {
			t.Error("the missing key is not reported")
		}

		if err := os.WriteFile(keys, tokentest.KeySet(t, "rsa"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(ownTokenPoll + time.Second)
		if c.LacksSigningKey() {
			t.Error("the key is still reported missing after it was published")
		}
	})
}
