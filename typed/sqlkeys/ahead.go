package sqlkeys

import (
	"context"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/typed"
)

// findAhead answers the concurrent calls of one reading with one query. A query for each would take as many
// connections, of which database/sql keeps only two by default.
func (k *keys) findAhead(ctx context.Context, reading *erasure.Ahead, person string) (typed.Key, bool, error) {
	reading.Lock()
	defer reading.Unlock()

	secrets, isRead := reading.Answers[k].(map[string][]byte)
	if !isRead {
		secrets, _ = k.readAll(ctx, reading.People) // after an error, each call finds out whether it concerns its person
		reading.Answers[k] = secrets
	}

	switch secret, isAnswered := secrets[person]; {
	case isAnswered && secret == nil:
		return typed.Key{}, false, nil
	case len(secret) == len(typed.Key{}):
		return typed.Key(secret), true, nil
	}

	r, found, err := k.read(ctx, person)
	return r.key, found, err
}

// readAll returns the secret of each person, which is nil if the table has none.
func (k *keys) readAll(ctx context.Context, people []string) (map[string][]byte, error) {
	// Each person has a subquery, so that the database alone decides which row matches, as it does for one person.
	columns := make([]string, len(people))
	args := make([]any, len(people))
	into := make([]any, len(people))
	found := make([][]byte, len(people))
	for i, person := range people {
		columns[i] = fmt.Sprintf(`(SELECT secret FROM "%s" WHERE person = %s)`, k.table, placeholder(k.db.SQLite, i+1))
		args[i] = person
		into[i] = &found[i]
	}

	if _, err := k.queryRow(ctx, "SELECT "+strings.Join(columns, ", "), args, into...); err != nil {
		return nil, err
	}

	secrets := make(map[string][]byte, len(people))
	for i, person := range people {
		secrets[person] = found[i]
	}
	return secrets, nil
}

func placeholder(isSQLite bool, number int) string {
	if isSQLite {
		return "?"
	}
	return fmt.Sprint("$", number)
}
