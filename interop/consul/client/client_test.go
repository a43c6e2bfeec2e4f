// Package client tests a server through Consul's Go API client. CONSUL_HTTP_ADDR and SECOND_HTTP_ADDR name two
// servers of a new cluster.
package client

import (
	"context"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

var (
	first      = must(api.NewClient(api.DefaultConfig()))
	second     = must(api.NewClient(&api.Config{Address: os.Getenv("SECOND_HTTP_ADDR")}))
	consistent = &api.QueryOptions{RequireConsistent: true}
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// result drops the metadata of a response.
func result[T, M any](value T, _ M, err error) T {
	return must(value, err)
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

// block repeats a blocking query until done accepts its result. A missed change fails the test, because the
// deadline is shorter than the query's wait time.
func block[T any](t *testing.T, query func(*api.QueryOptions) (T, *api.QueryMeta, error), done func(T) bool) T {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	options := (&api.QueryOptions{}).WithContext(ctx)
	for {
		value, meta, err := query(options)
		if err != nil {
			t.Fatal(err)
		}
		if meta.LastIndex <= options.WaitIndex {
			t.Fatalf("a query at index %d returned index %d", options.WaitIndex, meta.LastIndex)
		}
		if done(value) {
			return value
		}
		options.WaitIndex = meta.LastIndex
	}
}

func waitForStatus(t *testing.T, service, status string) *api.ServiceEntry {
	t.Helper()
	return block(t, func(options *api.QueryOptions) ([]*api.ServiceEntry, *api.QueryMeta, error) {
		return second.Health().Service(service, "", false, options)
	}, func(entries []*api.ServiceEntry) bool {
		return len(entries) == 1 && entries[0].Checks.AggregatedStatus() == status
	})[0]
}

func TestKV(t *testing.T) {
	kv := first.KV()
	pair := &api.KVPair{Key: "kv/ä b?%/c", Value: []byte{0, 255}, Flags: math.MaxUint64}
	equal(t, result(kv.CAS(pair, nil)), true)
	equal(t, result(kv.CAS(pair, nil)), false)
	read := result(second.KV().Get(pair.Key, consistent))
	pair.CreateIndex, pair.ModifyIndex = read.CreateIndex, read.CreateIndex
	equal(t, read, pair)
	must(kv.Put(&api.KVPair{Key: "kv/a"}, nil))
	equal(t, result(kv.Keys("kv/", "/", nil)), []string{"kv/a", "kv/ä b?%/"})
	equal(t, result(kv.DeleteCAS(read, nil)), true)
	block(t, func(options *api.QueryOptions) (api.KVPairs, *api.QueryMeta, error) {
		return second.KV().List("kv/", options)
	}, func(pairs api.KVPairs) bool {
		must(kv.DeleteTree("kv/", nil))
		return len(pairs) == 0
	})
}

func TestTxn(t *testing.T) {
	ops := api.TxnOps{
		{KV: &api.KVTxnOp{Verb: api.KVSet, Key: "txn/a", Value: []byte("1")}},
		{KV: &api.KVTxnOp{Verb: api.KVCAS, Key: "txn/b"}},
		{KV: &api.KVTxnOp{Verb: api.KVGet, Key: "txn/a"}},
	}
	ok, response, _, err := first.Txn().Txn(ops, nil)
	equal(t, must(ok, err), true)
	equal(t, string(response.Results[2].KV.Value), "1")
	ops[0].KV.Value = []byte("2")
	ok, response, _, err = second.Txn().Txn(ops, nil)
	equal(t, must(ok, err), false)
	equal(t, response.Errors[0].OpIndex, 1)
	equal(t, string(result(first.KV().Get("txn/a", nil)).Value), "1")
}

// contend runs four contenders on both servers, and checks that at most limit hold the resource at a time.
func contend(t *testing.T, limit int32, acquire func(*api.Client) (release func() error)) {
	var holders atomic.Int32
	var group sync.WaitGroup
	for _, client := range []*api.Client{first, second, first, second} {
		group.Go(func() {
			release := acquire(client)
			if count := holders.Add(1); count > limit {
				t.Errorf("%d holders", count)
			}
			must(client.KV().Put(&api.KVPair{Key: "work"}, nil))
			holders.Add(-1)
			check(release())
		})
	}
	group.Wait()
}

func TestLock(t *testing.T) {
	contend(t, 1, func(client *api.Client) func() error {
		lock := must(client.LockKey("lock"))
		must(lock.Lock(nil))
		return lock.Unlock
	})
	lost := must(must(first.LockKey("lock")).Lock(nil))
	must(second.Session().Destroy(result(second.KV().Get("lock", consistent)).Session, nil))
	<-lost
}

func TestSemaphore(t *testing.T) {
	contend(t, 2, func(client *api.Client) func() error {
		semaphore := must(client.SemaphorePrefix("semaphore", 2))
		must(semaphore.Acquire(nil))
		return semaphore.Release
	})
}

func TestSessionEndsWithItsCheck(t *testing.T) {
	ttl := &api.AgentServiceCheck{TTL: "10m", Status: api.HealthPassing}
	check(first.Agent().ServiceRegister(&api.AgentServiceRegistration{Name: "owner", Check: ttl}))
	waitForStatus(t, "owner", api.HealthPassing)
	id := result(first.Session().Create(&api.SessionEntry{
		TTL: "10m", LockDelay: time.Minute, Behavior: api.SessionBehaviorDelete,
		ServiceChecks: []api.ServiceCheck{{ID: "service:owner"}},
	}, nil))
	equal(t, result(second.Session().Renew(id, nil)).LockDelay, time.Minute)
	equal(t, result(first.KV().Acquire(&api.KVPair{Key: "owned", Session: id}, nil)), true)
	check(first.Agent().UpdateTTL("service:owner", "down", api.HealthCritical))
	block(t, func(options *api.QueryOptions) (*api.KVPair, *api.QueryMeta, error) {
		return second.KV().Get("owned", options)
	}, func(pair *api.KVPair) bool { return pair == nil })
	equal(t, result(first.Session().Renew(id, nil)), nil)
	next := result(second.Session().CreateNoChecks(nil, nil))
	equal(t, result(second.KV().Acquire(&api.KVPair{Key: "owned", Session: next}, nil)), false)
}

func TestChecks(t *testing.T) {
	var code atomic.Int32
	code.Store(http.StatusOK)
	server := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		response.WriteHeader(int(code.Load()))
	}))
	defer server.Close()
	address := server.Listener.Addr().(*net.TCPAddr)
	agent := first.Agent()
	register := func(name string, definition api.AgentServiceCheck) {
		check(agent.ServiceRegister(&api.AgentServiceRegistration{Name: name, Port: address.Port, Check: &definition}))
	}
	register("http", api.AgentServiceCheck{HTTP: server.URL, Interval: "1s"})
	register("tcp", api.AgentServiceCheck{TCP: address.String(), Interval: "1s"})
	register("alias", api.AgentServiceCheck{AliasService: "tcp"})
	for _, name := range []string{"http", "tcp", "alias"} {
		equal(t, waitForStatus(t, name, api.HealthPassing).Service.Port, address.Port)
	}
	check(agent.EnableServiceMaintenance("http", "upgrade"))
	waitForStatus(t, "http", api.HealthMaint)
	check(agent.DisableServiceMaintenance("http"))
	code.Store(http.StatusTooManyRequests)
	waitForStatus(t, "http", api.HealthWarning)
	// An agent responds from its own state, which can be behind the second server's until a consistent read.
	result(first.Health().Checks("http", consistent))
	equal(t, result(agent.AgentHealthServiceByName("http")), api.HealthWarning)
	server.Close()
	waitForStatus(t, "alias", api.HealthCritical)
	equal(t, len(must(agent.ChecksWithFilter(`ServiceName == "tcp"`))), 1)
}

func TestAgent(t *testing.T) {
	agent := first.Agent()
	equal(t, must(agent.NodeName()), "n0")
	equal(t, len(must(agent.Members(false))), 3)
	equal(t, must(first.Status().Leader()) != "", true)
	equal(t, len(must(first.Status().Peers())), 3)
	service := &api.AgentServiceRegistration{Name: "hashed", Port: 1}
	check(agent.ServiceRegister(service))
	_, meta, err := agent.Service("hashed", nil)
	check(err)
	changed := make(chan *api.AgentService)
	go func() { changed <- result(agent.Service("hashed", &api.QueryOptions{WaitHash: meta.LastContentHash})) }()
	service.Port = 2
	check(agent.ServiceRegisterOpts(service, api.ServiceRegisterOpts{ReplaceExistingChecks: true}))
	equal(t, (<-changed).Port, 2)
	equal(t, must(second.Agent().Services())["hashed"], nil)
	check(agent.CheckRegister(&api.AgentCheckRegistration{
		Name: "disk", ServiceID: "hashed", AgentServiceCheck: api.AgentServiceCheck{TTL: "1m"},
	}))
	check(agent.ServiceDeregister("hashed"))
	equal(t, must(agent.Checks())["disk"], nil)
}

func TestCatalog(t *testing.T) {
	catalog := first.Catalog()
	must(catalog.Register(&api.CatalogRegistration{
		Node: "legacy", Address: "192.0.2.1", NodeMeta: map[string]string{"rack": "7"},
		Service: &api.AgentService{Service: "db", Port: 5432, Tags: []string{"a", "b"}},
		Check:   &api.AgentCheck{CheckID: "db", Name: "db", ServiceID: "db", Status: api.HealthPassing},
	}, nil))
	equal(t, must(catalog.Datacenters()), []string{"dc1"})
	equal(t, len(result(catalog.Nodes(&api.QueryOptions{NodeMeta: map[string]string{"rack": "7"}}))), 1)
	equal(t, result(catalog.ServiceMultipleTags("db", []string{"a", "b"}, nil))[0].Address, "192.0.2.1")
	equal(t, result(catalog.Node("legacy", nil)).Services["db"].Port, 5432)
	equal(t, result(catalog.NodeServiceList("legacy", nil)).Services[0].ID, "db")
	cached := &api.QueryOptions{UseCache: true, Filter: `"a" in Service.Tags and Node.Meta.rack == "7"`}
	equal(t, len(result(first.Health().Service("db", "", true, cached))), 1)
	must(catalog.Deregister(&api.CatalogDeregistration{Node: "legacy"}, nil))
	equal(t, result(second.Catalog().Node("legacy", consistent)), nil)
}

// TestACL needs a cluster that enforces ACLs.
func TestACL(t *testing.T) {
	root := result(first.ACL().Bootstrap())
	acl := must(api.NewClient(&api.Config{Token: root.SecretID})).ACL()
	policy := result(acl.PolicyCreate(&api.ACLPolicy{Name: "app", Rules: `key_prefix "app/" { policy = "write" }`}, nil))
	token := result(acl.TokenCreate(&api.ACLToken{Policies: []*api.ACLTokenPolicyLink{{Name: "app"}}}, nil))
	app := must(api.NewClient(&api.Config{Token: token.SecretID}))
	denied := func(client *api.Client, key string) {
		t.Helper()
		_, _, err := client.KV().Get(key, nil)
		status, _ := err.(api.StatusError)
		equal(t, status.Code, http.StatusForbidden)
	}
	must(app.KV().Put(&api.KVPair{Key: "app/a"}, nil))
	denied(app, "other")
	denied(first, "app/a")
	equal(t, result(app.ACL().TokenReadSelf(nil)).Policies[0].ID, policy.ID)
	equal(t, len(result(acl.TokenList(nil))), 3)
	policy.Rules = `{"key": {"other": {"policy": "read"}}}`
	result(acl.PolicyUpdate(policy, nil))
	token.Description = "reader"
	equal(t, result(acl.TokenUpdate(token, nil)).SecretID, token.SecretID)
	denied(app, "app/a")
	equal(t, result(app.KV().Get("other", nil)), nil)
	must(acl.TokenDelete(token.AccessorID, nil))
	denied(app, "other")
}
