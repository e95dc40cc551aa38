//! The database behind the door: the coordinator's sessions as [`Backend`]s.
//!
//! Only names meet here; whatever needs a thought belongs on one of the two sides. What every statement calls gives the
//! session's own future on, as another one around it would be filled by copying.

use super::backend::{Backend, Description, Fetch, Field, IdleLimit, Notice, Sessions, Started, Startup, Tag, Watcher};
use crate::{
    base::{batch::Column, text::Style, types::DataType, value::Value},
    coordinator::{
        self, Coordinator, Lookahead, Memory, Parsed, PointReads, Prepared, Principal, Reach, ReplicationCommands,
        Script, Session,
    },
    env::Keepalive,
    error::{Error, Result},
    server::{Tls, auth::Authenticator},
};
use std::{cell::OnceCell, rc::Rc, sync::Arc, time::Duration};

/// The sessions of a core that serves.
pub(super) struct Engine {
    pub coordinator: Coordinator,
    pub authenticator: Authenticator,
}

impl Sessions for Engine {
    type Session = Session;

    fn text_bytes_max(&self) -> usize {
        self.coordinator.text_bytes_max()
    }

    fn tls(&self) -> Option<Arc<Tls>> {
        // A password that was just set brings a certificate with it.
        self.authentication();
        self.authenticator.security.tls()
    }

    fn logins(&self) -> Option<(&Authenticator, &Coordinator)> {
        Some((&self.authenticator, &self.coordinator))
    }

    fn requires_tls(&self, startup: &Startup) -> bool {
        self.coordinator.requires_tls(startup)
    }

    fn lengthen_cancel_key(&self, session: &Session) -> Option<Vec<u8>> {
        self.coordinator.lengthen_cancel_key(session)
    }

    fn open_session(&self, principal: &Principal, startup: Startup) -> Result<Session> {
        self.coordinator.open_session_as(principal, startup)
    }

    async fn cancel(&self, process_id: i32, key: &[u8]) {
        self.coordinator.cancel(process_id, key).await;
    }
}

impl Description for Prepared {
    fn parameters(&self) -> &[DataType] {
        Prepared::parameters(self)
    }

    fn fields(&self) -> Option<&[Field]> {
        self.returns_rows().then(|| Prepared::fields(self))
    }

    fn encoded_fields(&self) -> &OnceCell<Box<[u8]>> {
        self.description()
    }
}

impl Watcher for coordinator::Watcher {
    fn give_up(&self) {
        coordinator::Watcher::give_up(self);
    }

    fn set_polling(&self, is_polling: bool) {
        coordinator::Watcher::set_polling(self, is_polling);
    }

    fn take_due_notices(&self) -> Vec<Notice> {
        coordinator::Watcher::take_due_notices(self)
    }

    async fn stopped(&self) -> Error {
        coordinator::Watcher::stopped(self).await
    }

    async fn terminated(&self) -> Error {
        coordinator::Watcher::terminated(self).await
    }

    async fn sleep(&self, time: Duration) {
        coordinator::Watcher::sleep(self, time).await;
    }
}

impl Backend for Session {
    type Script = Script;
    type Parsed = Parsed;
    type Prepared = Prepared;
    type Memory = Memory;
    type Watcher = coordinator::Watcher;

    fn process_id(&self) -> i32 {
        Session::process_id(self)
    }

    fn secret(&self) -> i32 {
        Session::secret(self)
    }

    fn set_tls(&self, tls: Option<coordinator::TlsInfo>) {
        Session::set_tls(self, tls);
    }

    fn enable_replication(&mut self) -> Result<()> {
        ReplicationCommands::enable(self)
    }

    #[inline]
    fn replication(&mut self) -> Option<ReplicationCommands<'_>> {
        ReplicationCommands::of(self)
    }

    fn keepalive(&self) -> Keepalive {
        Session::keepalive(self)
    }

    fn parameter_statuses(&self) -> Vec<(String, String)> {
        Session::parameter_statuses(self)
    }

    #[inline]
    fn has_parameter_changes(&self) -> bool {
        Session::has_parameter_changes(self)
    }

    #[inline]
    fn has_notices(&self) -> bool {
        Session::has_notices(self)
    }

    fn take_parameter_changes(&mut self) -> Vec<(String, String)> {
        Session::take_parameter_changes(self)
    }

    fn style(&mut self) -> Style {
        Session::style(&*self)
    }

    fn names_of(&mut self, column: &Column, data_type: DataType) -> Column {
        Session::names_of(self, column, data_type)
    }

    fn take_notices(&mut self) -> Vec<Notice> {
        Session::take_notices(self)
    }

    fn inbox(&self) -> Option<Rc<super::backend::Inbox>> {
        Session::inbox(self)
    }

    fn watcher(&self) -> coordinator::Watcher {
        Session::watcher(self)
    }

    fn idle_limit(&self) -> Option<IdleLimit> {
        Session::idle_limit(self)
    }

    fn transaction_status(&self) -> u8 {
        Session::transaction_status(self)
    }

    async fn admit(&self, text: &str) -> Result<Memory> {
        Session::admit(self, text).await
    }

    async fn parse_script(&mut self, text: &str) -> Result<(Script, usize)> {
        let script = Session::parse_script(self, text).await?;
        let statements = script.statements();
        Ok((script, statements))
    }

    async fn next_statement(&mut self, script: &mut Script) -> Result<Option<Parsed>> {
        Session::next_statement(self, script).await
    }

    #[inline]
    fn start_simple(&mut self, parsed: &Parsed, statements_in_script: usize) -> impl Future<Output = Result<Started>> {
        Session::start_simple(self, parsed, statements_in_script)
    }

    #[inline]
    fn prepare(&mut self, name: &str, text: &str, parameter_oids: &[u32]) -> impl Future<Output = Result<()>> {
        Session::prepare(self, name, text, parameter_oids)
    }

    #[inline]
    fn statement(&mut self, name: &str) -> impl Future<Output = Result<Rc<Prepared>>> {
        Session::statement(self, name)
    }

    #[inline]
    fn bind(
        &mut self,
        portal: (&str, bool),
        statement: Rc<Prepared>,
        values: Vec<Value>,
    ) -> impl Future<Output = Result<()>> {
        Session::bind_prepared(self, portal, statement, values)
    }

    async fn run_long<T>(&mut self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        Session::run_long(self, work).await
    }

    #[inline]
    fn portal_statement(&mut self, portal: &str) -> Result<&Prepared> {
        Session::portal_statement(self, portal)
    }

    #[inline]
    fn start_portal(&mut self, portal: &str, sync_follows: bool) -> impl Future<Output = Result<Started>> {
        self.expect_sync(sync_follows);
        Session::start_portal(self, portal)
    }

    fn lookahead(&mut self, portal: &str, sync_follows: bool) -> Option<Lookahead> {
        Session::lookahead(self, portal, sync_follows)
    }

    fn plain_read(&self, name: &str, text: Option<&str>, reach: Reach) -> Option<Rc<Prepared>> {
        Session::plain_read(self, name, reach)
            .filter(|prepared| text.is_none_or(|text| *prepared.parsed().text == *text))
    }

    fn expect_reads(&mut self, reach: Reach, reads: Vec<(Rc<Prepared>, Vec<Value>)>) {
        Session::expect_reads(self, reach, reads);
    }

    #[inline]
    fn begin_point_reads(&mut self, first: &Rc<Prepared>) -> Option<(PointReads<'_>, Rc<Prepared>)> {
        let mut run = PointReads(self);
        run.begin(first).then(|| (run, first.clone()))
    }

    #[inline]
    fn point_reads(&mut self) -> Option<PointReads<'_>> {
        Some(PointReads(self))
    }

    fn close_statement(&mut self, name: &str) {
        Session::close_statement(self, name);
    }

    fn close_portal(&mut self, name: &str) {
        Session::close_portal(self, name);
    }

    #[inline]
    fn fetch(&mut self, rows_max: usize) -> impl Future<Output = Result<Fetch>> {
        Session::fetch(self, rows_max)
    }

    #[inline]
    fn try_fetch(&mut self) -> Option<Fetch> {
        Session::try_fetch(self)
    }

    async fn copy_data(&mut self, bytes: &[u8]) -> Result<()> {
        Session::copy_data(self, bytes).await
    }

    async fn copy_done(&mut self) -> Result<Tag> {
        Session::copy_done(self).await
    }

    async fn copy_fail(&mut self, message: &str) -> Error {
        Session::copy_fail(self, message).await
    }

    #[inline]
    fn end_batch(&mut self) -> impl Future<Output = Result<()>> {
        Session::end_batch(self)
    }

    #[inline]
    fn try_end_batch(&mut self) -> bool {
        Session::try_end_batch(self)
    }

    async fn fail(&mut self, error: &Error) {
        Session::fail(self, error).await;
    }

    /// Dropping the session, which follows, gives its transaction up.
    async fn close(&mut self) {}
}
