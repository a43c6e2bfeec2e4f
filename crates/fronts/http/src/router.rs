//! The routes of a daemon's admin API.

use axum::Router;
use synod_rest::{AccessPolicy, guarded, routes};

use crate::api::AdminApi;
use crate::{
    apps, certificates, config, explain, health, join, kubernetes, logs, mesh, metrics, pending,
    projections, quota, releases, rollback, secrets, service_commands, services, targets, traces,
    usage,
};

/// Returns all routes, for requests that `policy` allows.
pub(crate) fn router(api: &AdminApi, policy: AccessPolicy) -> Router {
    guarded(all_routes(api), policy)
}

pub(crate) fn all_routes(api: &AdminApi) -> Router {
    routes()
        .merge(certificates::routes())
        .merge(secrets::routes())
        .with_state(api.clone())
        .merge(api.app_api().admin_routes())
        .merge(api.deps().cluster.routes())
        .merge(api.deps().extra_routes.clone())
}

routes! {
    #[cfg(test)]
    AdminApi;
    "daemon" {
        /// Show the daemon's health
        show_health: get "/v1/health" => health::health;
        /// Show the daemon's version
        show_version: get "/v1/version" => health::version;
        /// Stop the daemon
        ///
        /// Instances keep running.
        shutdown: post "/v1/shutdown" => health::shutdown, status(202);
        /// Create a token with which one machine can join the cluster
        create_join_token: post "/v1/join-tokens" => join::create_token;
    }
    "apps" {
        /// Show what an apply would change
        plan_app: post "/v1/plan" => apps::plan;
        /// Deploy an app
        apply_app: post "/v1/apply" => apps::apply;
        /// List the apps
        list_apps: get "/v1/apps" => apps::list;
        /// Show an app's services, instances and routes
        show_app: get "/v1/apps/{app}" => apps::status;
        /// Take an app down
        delete_app: delete "/v1/apps/{app}" => apps::down, status(202);
        /// List the apps' volume claims on Kubernetes
        list_volumes: get "/v1/volumes" => kubernetes::list_volumes;
        /// Delete the volume claims of an app that is down
        delete_volumes: delete "/v1/apps/{app}/volumes" => kubernetes::delete_volumes, status(202);
        /// Stream an app's status on each change
        ///
        /// The stream ends when the app is gone.
        watch_app: get "/v1/apps/{app}/watch" => apps::watch, lines::<synod_jobs::AppStatus>();
        /// Show the stable address of each port, by service and port
        show_addresses: get "/v1/apps/{app}/addresses" => apps::addresses;
        /// Show the variables with which an app's services find each other
        show_environment: get "/v1/apps/{app}/environment" => apps::environment;
        /// Show an app as it was last applied
        show_manifest: get "/v1/apps/{app}/manifest" => apps::manifest;
        /// Describe an app's undelivered events and unfinished sagas
        ///
        /// The app may be down.
        show_pending_work: get "/v1/apps/{app}/pending" => pending::show;
        /// Show how much of its quota an app uses
        show_quota: get "/v1/apps/{app}/quota" => quota::show;
        /// Show an app's mesh rules, and the calls to and from it
        show_mesh: get "/v1/apps/{app}/mesh" => mesh::show;
        /// Stream the output of an app's instances
        read_logs: get "/v1/apps/{app}/logs" => logs::read, lines::<synod_logs::LogLine>();
        /// Replace the instances of every service
        restart_app: post "/v1/apps/{app}/restart" => apps::restart_all,
            body::<synod_api::RestartBody>(), status(202);
        /// Replace the instances of a service
        restart_service: post "/v1/apps/{app}/services/{service}/restart" => apps::restart,
            body::<synod_api::RestartBody>(), status(202);
        /// Stop a service
        stop_service: post "/v1/apps/{app}/services/{service}/stop" => apps::stop, status(202);
        /// Set the number of a service's instances
        scale_service: post "/v1/apps/{app}/services/{service}/scale"
            => service_commands::scale, status(202);
        /// End the current step of a rollout, regardless of its gate
        ///
        /// A repeated request ends the next step too.
        promote_rollout: post "/v1/apps/{app}/services/{service}/rollout/promote"
            => service_commands::promote, status(202);
        /// Fail a rollout, which is then reverted or halted
        abort_rollout: post "/v1/apps/{app}/services/{service}/rollout/abort"
            => service_commands::abort, status(202);
        /// Run a task once
        ///
        /// Each request starts another run.
        start_run: post "/v1/apps/{app}/services/{service}/runs"
            => service_commands::start_run, status(202);
        /// Stop a run of a task
        cancel_run: post "/v1/apps/{app}/services/{service}/runs/{run}/cancel"
            => service_commands::cancel_run, status(202);
    }
    "releases" {
        /// List the images and artifacts that apps and releases use
        list_digests: get "/v1/digests" => releases::list_digests;
        /// List an app's releases
        ///
        /// The app may be down.
        list_releases: get "/v1/apps/{app}/releases" => releases::list;
        /// Show a release with its manifest
        show_release: get "/v1/apps/{app}/releases/{release}" => releases::show;
        /// Compare a release with another one
        diff_releases: get "/v1/apps/{app}/releases/{release}/diff" => releases::diff;
        /// Restore the manifest and the configurations of an earlier release
        roll_back: post "/v1/apps/{app}/rollback" => rollback::roll_back;
    }
    "config" {
        /// List an app's configurations, and the services that use each
        list_configs: get "/v1/apps/{app}/config" => config::list;
        /// Show a version of a configuration, with all its layers
        show_config: get "/v1/apps/{app}/config/{config}" => config::show;
        /// Replace one layer of a configuration
        set_config: post "/v1/apps/{app}/config/{config}" => config::set;
        /// List the versions of a configuration
        show_config_history: get "/v1/apps/{app}/config/{config}/history" => config::history;
        /// Copy an earlier version of a configuration into a new version
        roll_back_config: post "/v1/apps/{app}/config/{config}/rollback" => config::rollback;
    }
    "projections" {
        /// List an app's read models
        list_projections: get "/v1/apps/{app}/projections" => projections::list;
        /// Start to rebuild a read model
        rebuild_projection: post "/v1/apps/{app}/projections/{service}/rebuild"
            => projections::rebuild, status(202);
        /// Abort a rebuild
        abort_rebuild: post "/v1/apps/{app}/projections/{service}/abort" => projections::abort;
        /// Delete the directory from before the last rebuild
        prune_projection: post "/v1/apps/{app}/projections/{service}/prune" => projections::prune;
    }
    "services" {
        /// List the registered instances
        ///
        /// With `index` this is a blocking query.
        list_services: get "/v1/services" => services::list,
            json::<synod_api::RegistrationList>(200), returns_header("X-Synod-Index", "The same as `index`.");
        /// Show each service's requests and resource usage
        show_usage: get "/v1/usage" => usage::usage;
        /// Explain how the gateway would route a request
        ///
        /// Nothing is sent.
        explain_route: post "/v1/routes/explain" => explain::route;
    }
    "telemetry" {
        /// List the instances that have metrics, for Prometheus' HTTP discovery
        list_prometheus_targets: get "/v1/prometheus/targets" => targets::list;
        /// Show all metrics in Prometheus' text format
        scrape_metrics: get "/metrics" => metrics::page, text("text/plain");
        /// Search traces
        list_traces: get "/v1/traces" => traces::list;
        /// Show a trace with its spans and logs
        show_trace: get "/v1/traces/{trace}" => traces::show;
        /// Search the log records of SDKs
        list_log_records: get "/v1/logs" => traces::logs;
        /// Search the metrics of SDKs and of Synod
        list_metrics: get "/v1/metrics" => traces::metrics;
        /// List this node's timeline events
        show_timeline: get "/v1/timeline" => traces::timeline;
    }
}
