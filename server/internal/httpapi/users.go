package httpapi

import (
	"encoding/json"
	"net/http"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/users"
)

func (a *api) userRoutes() []route {
	read := func(path string, serve func(*call) response) route {
		return route{method: http.MethodGet, path: path, serve: serve, produces: jsonOnly}
	}
	write := func(method, path string, serve func(*call) response) route {
		return route{method: method, path: path, serve: serve, consumes: jsonOnly, produces: jsonOnly}
	}
	command := func(name string, do func(*call) users.Result) route {
		return route{method: http.MethodPost, path: "/users/{login}/command/" + name, produces: jsonOnly, serve: func(c *call) response {
			return c.userChanged(c.params[0], do(c))
		}}
	}

	current := read("/users/$current", (*call).getCurrentUser)
	current.allow = signedIn
	change := write(http.MethodPost, "/users/{login}/command/change-password", (*call).changePassword)
	change.allow = sameUser

	return requiring(admins,
		read("/users", (*call).listUsers),
		read("/users/", (*call).listUsers),
		read("/users/{login}", (*call).getUser),
		current,
		write(http.MethodPost, "/users", (*call).createUser),
		write(http.MethodPost, "/users/", (*call).createUser),
		write(http.MethodPut, "/users/{login}", (*call).updateUser),
		route{method: http.MethodDelete, path: "/users/{login}", produces: jsonOnly, serve: func(c *call) response {
			return c.userChanged(c.params[0], c.users.Remove(c.user, c.params[0]))
		}},
		command("enable", func(c *call) users.Result { return c.users.Enable(c.user, c.params[0]) }),
		command("disable", func(c *call) users.Result { return c.users.Disable(c.user, c.params[0]) }),
		write(http.MethodPost, "/users/{login}/command/reset-password", (*call).resetPassword),
		change,
	)
}

// userStatus converts the result of a user management operation to an HTTP status code.
func userStatus(r users.Result) int {
	switch r {
	case users.Success:
		return http.StatusOK
	case users.Conflict:
		return http.StatusConflict
	case users.NotFound:
		return http.StatusNotFound
	case users.TryAgain:
		return http.StatusRequestTimeout
	case users.Unauthorized:
		return http.StatusUnauthorized
	default:
		return http.StatusInternalServerError
	}
}

// userOutcome is embedded in the JSON replies of the user routes to report whether the operation succeeded.
type userOutcome struct {
	Success bool         `json:"success"`
	Error   users.Result `json:"error"`
	messageID
}

func (c *call) userOutcome(result users.Result, t messageType) userOutcome {
	return userOutcome{result == users.Success, result, c.messageID(t)}
}

func (c *call) userChanged(login string, result users.Result) response {
	return c.json(userStatus(result), struct {
		Login string `json:"loginName"`
		userOutcome
	}{login, c.userOutcome(result, typeUserUpdate)})
}

// userInfo is the JSON form of a user account.
type userInfo struct {
	Login    string    `json:"loginName"`
	FullName string    `json:"fullName"`
	Groups   []string  `json:"groups"`
	Updated  any       `json:"dateLastUpdated,omitempty"` // a formatted time, if present
	Disabled bool      `json:"disabled"`
	Links    []hrefRel `json:"links,omitempty"`
}

type hrefRel struct {
	Href string `json:"href"`
	Rel  string `json:"rel"`
}

func (c *call) userInfo(d *users.Details) userInfo {
	path := c.url("/users/" + escaped(d.Login))
	toggle := "disable"
	if d.Disabled {
		toggle = "enable"
	}

	return userInfo{
		Login: d.Login, FullName: d.FullName, Groups: orEmpty(d.Groups), Updated: c.null, Disabled: d.Disabled,
		Links: []hrefRel{
			{path + "/command/reset-password", "reset-password"},
			{path + "/command/change-password", "change-password"},
			{path, "edit"},
			{path, "delete"},
			{path + "/command/" + toggle, toggle},
		},
	}
}

func orEmpty(list []string) []string {
	if list == nil {
		return []string{}
	}
	return list
}

func (c *call) listUsers() response {
	all, result := c.users.List()
	data := []userInfo{}
	for i := range all {
		data = append(data, c.userInfo(&all[i]))
	}

	return c.json(userStatus(result), struct {
		Data []userInfo `json:"data"`
		userOutcome
	}{data, c.userOutcome(result, typeUserList)})
}

// userFound builds the reply to a lookup of a single user. The reply includes u only if the lookup succeeded.
func (c *call) userFound(u *userInfo, result users.Result, t messageType) response {
	data := c.null
	if result == users.Success {
		data = u
	}

	return c.json(userStatus(result), struct {
		Data any `json:"data,omitempty"`
		userOutcome
	}{data, c.userOutcome(result, t)})
}

func (c *call) getUser() response {
	details, result := c.users.Get(c.params[0])
	u := c.userInfo(&details)
	return c.userFound(&u, result, typeUserDetails)
}

func (c *call) getCurrentUser() response {
	if c.user == nil {
		return c.userFound(nil, users.Unauthorized, typeUserCurrent)
	}

	details, result := c.users.Get(c.user.Login)
	return c.userFound(&userInfo{
		Login: details.Login, FullName: details.FullName, Groups: orEmpty(details.Groups),
		Updated: details.Updated.Format("2006-01-02T15:04:05.9999999-07:00"), Disabled: details.Disabled,
	}, result, typeUserCurrent)
}

// decodeBody decodes the request body, which must be a JSON object, into v. On failure, it returns the reply to send.
func (c *call) decodeBody(v any) *response {
	b, rejection := c.readBody(maxSmallBody)
	if rejection != nil {
		return rejection
	}

	isObject := firstNonSpace(b) == '{'
	if isObject && json.Unmarshal(b, v) == nil {
		return nil
	}

	// EventStoreDB answers an invalid body with 500, or with an empty 200 from 20.6 on, so we do too.
	if c.since(core.Generation20) {
		return &response{status: http.StatusOK}
	}
	return &response{status: http.StatusInternalServerError}
}

func (c *call) createUser() response {
	var m struct {
		LoginName          *string
		FullName, Password string
		Groups             []string
	}
	if rejection := c.decodeBody(&m); rejection != nil {
		return *rejection
	}

	if m.LoginName == nil {
		if !c.user.IsAdmin() {
			return c.userFound(nil, users.Unauthorized, typeUserUpdate)
		}
		// EventStoreDB never replies to this request. We send an error so that the client does not hang.
		return response{status: http.StatusBadRequest, reason: "The loginName is missing"}
	}

	login := dotnet.DecodeUTF8(*m.LoginName)
	result := c.users.Create(c.user, login, m.FullName, dotnet.DecodeUTF8(m.Password), m.Groups)
	answer := c.userChanged(login, result)
	if answer.status == http.StatusOK {
		answer.status = http.StatusCreated
		answer.header = []string{"Location", c.url("/users/" + escaped(login))}
	}
	return answer
}

func (c *call) updateUser() response {
	var m struct {
		FullName string
		Groups   []string
	}
	if rejection := c.decodeBody(&m); rejection != nil {
		return *rejection
	}
	result := c.users.Update(c.user, c.params[0], m.FullName, m.Groups)
	return c.userChanged(c.params[0], result)
}

func (c *call) resetPassword() response {
	var m struct{ NewPassword string }
	if rejection := c.decodeBody(&m); rejection != nil {
		return *rejection
	}
	result := c.users.ResetPassword(c.user, c.params[0], dotnet.DecodeUTF8(m.NewPassword))
	return c.userChanged(c.params[0], result)
}

func (c *call) changePassword() response {
	var m struct{ CurrentPassword, NewPassword string }
	if rejection := c.decodeBody(&m); rejection != nil {
		return *rejection
	}
	result := c.users.ChangePassword(c.params[0], dotnet.DecodeUTF8(m.CurrentPassword), dotnet.DecodeUTF8(m.NewPassword))
	return c.userChanged(c.params[0], result)
}
