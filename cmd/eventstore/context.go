package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/newfile"
	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/cli/program"
)

// contexts implements the context command. Each context is stored in its own file, so concurrent commands cannot
// overwrite each other's changes.
type contexts struct {
	Add    addContext    `cmd:"" help:"Save a connection string under a name, for use with --connect NAME. Prompts for the password and checks it."`
	Use    useContext    `cmd:"" help:"Set the default context, which applies when neither --connect nor GOEVENTSTORE_URL is set."`
	List   listContexts  `cmd:"" help:"List the contexts, without their passwords."`
	Delete deleteContext `cmd:"" help:"Delete a context."`
}

// contextName matches valid context names. It never matches a connection string, so one flag can accept both.
var contextName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,63}$`)

// savedContext holds the connection settings that the user has saved under a name. It is stored as a JSON file.
type savedContext struct {
	Target   string `json:"target"` // connection string with the password removed
	Password string `json:"password,omitempty"`
	HTTP     string `json:"http,omitempty"`
}

// contextDir returns the directory in which contexts are stored.
func contextDir() (string, error) {
	base, err := os.UserConfigDir()
	if set := os.Getenv("XDG_CONFIG_HOME"); set != "" { // UserConfigDir ignores this variable on macOS and Windows
		base, err = set, nil
	}
	return filepath.Join(base, "eventstore", "contexts"), err
}

func contextPath(name string) (string, error) {
	if !contextName.MatchString(name) {
		return "", errors.New("a context name must consist of 1 to 64 letters, digits, hyphens and underscores")
	}
	dir, err := contextDir()
	return filepath.Join(dir, name+".json"), err
}

// contextNames returns the names of the contexts, sorted.
func contextNames() (names []string, err error) {
	dir, err := contextDir()
	if err != nil {
		return nil, err
	}

	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, f := range files {
		if name, found := strings.CutSuffix(f.Name(), ".json"); found {
			names = append(names, name)
		}
	}
	return names, err
}

var errNoContext = errors.New("no such context: see eventstore context list")

// findContext loads the saved context with the given name. Except on Windows, it rejects a file that other users can
// access, because the file may contain a password.
func findContext(name string) (saved savedContext, err error) {
	path, err := contextPath(name)
	if err != nil {
		return saved, err
	}

	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !program.IsPlainWord(name):
		return saved, errors.New("no such context: see eventstore context list, or pass a connection string such as kurrentdb://host:2113 or tcp://host:1113")
	case errors.Is(err, fs.ErrNotExist):
		return saved, fmt.Errorf("no context named %q: see eventstore context list, or pass a connection string such as kurrentdb://%[1]s:2113 or tcp://%[1]s:1113", name)
	case err != nil:
		return saved, err
	case info.Mode().Perm()&0o077 != 0 && runtime.GOOS != "windows":
		return saved, fmt.Errorf("other users have access to %s: run chmod 600 on it", path)
	}

	b, err := os.ReadFile(path) //nolint:gosec // the name is checked
	if err == nil && json.Unmarshal(bytes.TrimPrefix(b, []byte("\uFEFF")), &saved) != nil {
		// Leave out the JSON error, because it may quote the password.
		err = fmt.Errorf("%s is not valid UTF-8 JSON: delete the context and add it again", path)
	}
	return saved, err
}

type addContext struct {
	Name   string `arg:"" help:"Name of the context."`
	Target string `arg:"" name:"connection" help:"Connection string, such as kurrentdb://admin@host:2113 or tcp://admin@host:1113."`
	HTTP   string `name:"http" placeholder:"URL" help:"URL of the HTTP API. Needed for TCP connections to a port other than 1113."`

	NoCheck bool `help:"Do not connect to check the credentials, for example because the user does not exist yet."`

	target eventstore.Target
}

// Validate is called by kong.
func (a *addContext) Validate() (err error) {
	if a.Target == "" {
		// Let kong report the missing argument.
		return nil
	}
	if _, err := contextPath(a.Name); err != nil {
		return err
	}

	a.target, err = eventstore.ParseTarget(a.Target)
	return cmp.Or(err, checkHTTPURL(a.HTTP))
}

// Run stores the context in a file that only its owner can read.
func (a *addContext) Run(ctx context.Context, std stdio) error {
	path, err := contextPath(a.Name)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("the context %s already exists: remove it with eventstore context delete %[1]s", a.Name)
	}

	for key, value := range a.target.Settings {
		// Store absolute paths, so that the context works from any directory.
		if key == "tlsCA" || strings.HasSuffix(key, "File") {
			if a.target.Settings[key], err = filepath.Abs(value); err != nil {
				return err
			}
		}
	}

	saved := savedContext{Target: withoutPassword(a.target), Password: a.target.Password, HTTP: a.HTTP}
	if a.target.User != "" && saved.Password == "" {
		// Prompt even if GOEVENTSTORE_PASSWORD is set, because that is often the password for a different server.
		if saved.Password, err = askPassword(ctx, std, fmt.Sprintf("Password for %s at %s", a.target.User, a.target.Addr)); err != nil {
			return err
		}
		if saved.Password == "" {
			_, _ = fmt.Fprintf(std.err, "The context has no password. Commands will use %s or prompt for one.\n", passwordVariable)
		}
	}

	if saved.Password != "" && !a.NoCheck {
		a.target.Password = saved.Password
		if err := checkLogin(ctx, std, &remote{target: a.target}); err != nil {
			return err
		}
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	err = newfile.Write(path, func(f *os.File) error { return newEncoder(f).Encode(saved) }) //nolint:gosec // it is stored on purpose
	return std.doneUnless(err, "Added the context %q", a.Name)
}

// loginTimeout is the timeout for checking credentials. It allows for a newly started server, which may reject valid
// credentials for 3 seconds.
const loginTimeout = 6 * time.Second

// checkLogin returns an error if the server rejects the credentials. An unreachable server only causes a warning,
// because scripts often add a context before they start its server.
func checkLogin(ctx context.Context, std stdio, r *remote) error {
	limited, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	err := r.withClient(limited, std, func(*eventstore.Client) error { return nil }, eventstore.WithAuthenticate())

	switch {
	case ctx.Err() != nil:
		return errInterrupted
	case errors.Is(err, eventstore.ErrNotAuthenticated):
		return fmt.Errorf("%s rejected the credentials of %q: check the user name and password, or save them anyway with --no-check", r.target.Addr, r.target.User)
	case err != nil:
		// Drop the advice to use --timeout, because this command has no such flag.
		if refused, ok := errors.AsType[refusedError](err); ok {
			err = refused.cause
		}
		_, _ = fmt.Fprintf(std.err, "Warning: could not check the credentials: %s\n", printable(err.Error()))
	}
	return nil
}

type listContexts struct {
	output `embed:""`
}

// Run prints the contexts.
func (l *listContexts) Run(std stdio) error {
	type row struct {
		Name    string `json:"name"`
		Target  string `json:"target"`
		HTTP    string `json:"http,omitempty"`
		Default *bool  `json:"default,omitempty"` // true for the default context, otherwise nil
	}
	names, listErr := contextNames()
	chosen, failed := defaultContext()

	var rows []row
	for _, name := range names {
		saved, err := findContext(name)
		target, parseErr := eventstore.ParseTarget(saved.Target)
		if err = cmp.Or(err, parseErr); err == nil {
			r := row{Name: name, Target: withoutPassword(target), HTTP: secure.HidePassword(saved.HTTP)}
			if isDefault := name == chosen; isDefault {
				r.Default = &isDefault
			}
			rows = append(rows, r)
		}
		failed = errors.Join(failed, err)
	}

	return errors.Join(printRows(l.output, std, rows...), listErr, failed)
}

type deleteContext struct {
	Name string `arg:"" help:"Name of the context."`
}

// Run deletes the context's file. If it was the default context, Run also clears the default.
func (d *deleteContext) Run(std stdio) error {
	path, err := contextPath(d.Name)
	if err != nil {
		return err
	}
	if err := os.Remove(path); errors.Is(err, fs.ErrNotExist) {
		return errNoContext
	} else if err != nil {
		return err
	}

	chosen, _ := defaultContext()
	left, _ := contextNames()
	// File names are case-insensitive on macOS and Windows, so deleting "Prod" may have removed the default, "prod".
	wasDefault := strings.EqualFold(chosen, d.Name) && !slices.Contains(left, chosen)
	if !wasDefault {
		std.done("Deleted the context %q", d.Name)
		return nil
	}
	return std.doneUnless(setDefaultContext(""), "Deleted the context %q. There is no default context now", d.Name)
}

// withoutPassword formats t as a connection string with no password, not even the "xxxxx" that Target.String prints.
func withoutPassword(t eventstore.Target) string {
	return strings.Replace(t.String(), ":xxxxx@", "@", 1)
}
