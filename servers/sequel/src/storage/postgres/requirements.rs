//! What sequeld requires of a database, and what has to be the same on all servers.

use super::address::Address;
use super::pipeline::Link;
use super::session::open;
use crate::storage::{DatabaseError, Installation};

/// A line for each reason why a server cannot start.
const OBSTACLES: &str = "SELECT format('the role %1$I cannot apply the rows of other servers. As a superuser, run: \
        GRANT SET ON PARAMETER session_replication_role TO %1$I', current_user) \
        WHERE NOT has_parameter_privilege('session_replication_role', 'SET') \
    UNION ALL SELECT 'track_counts is off, so changes of definitions would go unnoticed: switch it on' \
        WHERE NOT current_setting('track_counts')::boolean";

/// A line for each table that cannot be kept equal.
const TABLES: &str = "SELECT format(CASE WHEN relpersistence = 'u' \
        THEN '%1$s is unlogged, so a crash empties it on one server only: ALTER TABLE %1$s SET LOGGED' \
        ELSE '%s cannot be written to, because this role is no member of its owner %I' END, \
        c.oid::regclass, pg_get_userbyid(relowner)) \
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
    WHERE relkind = 'r' AND nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'sequel') \
        AND (relpersistence = 'u' OR NOT pg_has_role(relowner, 'MEMBER')) \
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e') \
    ORDER BY 1";

/// This query lists the versions that have to be the same on all servers.
const VERSIONS: &str = "SELECT 'PostgreSQL ' || current_setting('server_version') UNION ALL \
     SELECT 'collation ' || datcollate || coalesce(' ' || datcollversion, '') FROM pg_database WHERE datname = current_database() UNION ALL \
     SELECT 'extension ' || extname || ' ' || extversion FROM pg_extension";

/// The subset that servers compare automatically. Extensions are excluded, since writes create them at a
/// different time on each server.
const INSTALLATION: &str = "SELECT json_build_object('PostgreSQL', (current_setting('server_version_num')::int / 10000)::text, \
     'role', current_user, 'encoding', pg_encoding_to_char(encoding), 'character classes', datctype, \
     'collation', concat_ws(' ', datcollate, to_json(d) ->> 'daticulocale', to_json(d) ->> 'datlocale', pg_database_collation_actual_version(oid))) \
     FROM pg_database d WHERE datname = current_database()";

pub(crate) struct Report {
    pub(crate) faults: Vec<String>,
    pub(crate) versions: Vec<String>,
}

async fn lines(link: &mut Link, queries: &[&str]) -> Result<Vec<String>, DatabaseError> {
    Ok(link.query_values(queries).await?.into_iter().flatten().flatten().collect())
}

/// Inspects a database, which need not belong to a log.
pub(crate) async fn report(address: &Address) -> Result<Report, DatabaseError> {
    let link = &mut open(address, "sequeld check").await?;
    Ok(Report { faults: lines(link, &[OBSTACLES, TABLES]).await?, versions: lines(link, &[VERSIONS]).await? })
}

/// The installation of a database on which a server can start.
pub(super) async fn installation(link: &mut Link) -> Result<Installation, DatabaseError> {
    let obstacles = lines(link, &[OBSTACLES]).await?;
    if !obstacles.is_empty() {
        return Err(DatabaseError::Refused(obstacles.join("; ")));
    }
    serde_json::from_str(&lines(link, &[INSTALLATION]).await?.concat())
        .map_err(|error| DatabaseError::Refused(error.to_string()))
}
