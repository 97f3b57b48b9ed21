//! What users' apps reach: the edge's API, logins, resources, and a balancer in front.

mod allowances;
mod balancer;
mod caches;
mod http2_authority;
mod issuers;
mod lossy_clients;
mod openapi;
mod resources;
mod sessions;
mod user_limits;
