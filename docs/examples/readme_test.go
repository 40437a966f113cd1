package examples_test

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestTheConnectionStringsOfTheREADME(t *testing.T) {
	var schemes []string
	for _, found := range regexp.MustCompile("`(\\w+://user[^`]+)`").FindAllStringSubmatch(page(t, "../README.md"), -1) {
		target, err := eventstore.ParseTarget(found[1])
		require.NoError(t, err)
		schemes = append(schemes, target.Scheme)
	}
	require.Equal(t, []string{"tcp", "gossip", "kurrentdb", "kurrentdb+discover"}, schemes)
}
