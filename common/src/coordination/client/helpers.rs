//! Typed methods for the most common requests. Reads set no watch and are not linearizable: the
//! connected member of the ensemble may lag, unless [`Client::sync`] is called first.

use bytes::Bytes;

use super::{Client, CoordinationClientError};
use crate::coordination::protocol::{
    Acl, CoordinationError, CreateMode, MemberStatus, Op, OpResult, Request, Response, Stat,
};

impl Client {
    /// Creates a node that is open to everyone, unless the client has a `node_acl`. Returns its
    /// path, which for sequential nodes includes the number.
    pub async fn create(
        &self,
        path: &str,
        data: Vec<u8>,
        mode: CreateMode,
    ) -> Result<(String, Stat), CoordinationClientError> {
        let op = Op::Create { path: path.to_owned(), data, mode, acl: Acl::open() };
        match self.request(Request::Write(op)).await? {
            Response::Written(OpResult::Created { path, stat }) => Ok((path, stat)),
            _ => Err(CoordinationClientError::WrongAnswer),
        }
    }

    /// Creates an empty persistent node if it does not exist.
    pub async fn ensure(&self, path: &str) -> Result<(), CoordinationClientError> {
        loop {
            match self.create(path, Vec::new(), CreateMode::Persistent).await {
                Ok(_)
                | Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {
                    return Ok(());
                }
                // The outcome is unknown, but repeating the request is harmless.
                Err(CoordinationClientError::Unknown) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Deletes a node without children.
    pub async fn delete(
        &self,
        path: &str,
        version: Option<i32>,
    ) -> Result<(), CoordinationClientError> {
        let op = Op::Delete { path: path.to_owned(), version };
        self.request(Request::Write(op)).await.map(drop)
    }

    /// Deletes a node and everything below it.
    pub async fn delete_recursive(
        &self,
        path: &str,
        version: Option<i32>,
    ) -> Result<(), CoordinationClientError> {
        let op = Op::DeleteRecursive { path: path.to_owned(), version };
        self.request(Request::Write(op)).await.map(drop)
    }

    pub async fn set(
        &self,
        path: &str,
        data: Vec<u8>,
        version: Option<i32>,
    ) -> Result<Stat, CoordinationClientError> {
        let op = Op::SetData { path: path.to_owned(), data, version };
        match self.request(Request::Write(op)).await? {
            Response::Written(OpResult::Set { stat }) => Ok(stat),
            _ => Err(CoordinationClientError::WrongAnswer),
        }
    }

    /// The data and stat of a node; `None` if it does not exist.
    pub async fn get(&self, path: &str) -> Result<Option<(Bytes, Stat)>, CoordinationClientError> {
        let request = Request::Get { path: path.to_owned(), watch: false, linearizable: false };
        match self.request(request).await {
            Ok(Response::Data { data, stat }) => Ok(Some((data.into(), stat))),
            Ok(_) => Err(CoordinationClientError::WrongAnswer),
            Err(CoordinationClientError::Refused(CoordinationError::NoNode { .. })) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The stat of a node; `None` if it does not exist.
    pub async fn exists(&self, path: &str) -> Result<Option<Stat>, CoordinationClientError> {
        let request = Request::Exists { path: path.to_owned(), watch: false, linearizable: false };
        match self.request(request).await? {
            Response::Exists(stat) => Ok(stat),
            _ => Err(CoordinationClientError::WrongAnswer),
        }
    }

    /// The names of a node's children, sorted.
    pub async fn children(&self, path: &str) -> Result<Vec<String>, CoordinationClientError> {
        let path = path.to_owned();
        let request = Request::GetChildren { path, watch: false, linearizable: false };
        match self.request(request).await? {
            Response::Children { names, .. } => Ok(names),
            _ => Err(CoordinationClientError::WrongAnswer),
        }
    }

    /// Executes all of `ops` in one zxid, or none.
    pub async fn multi(&self, ops: Vec<Op>) -> Result<Vec<OpResult>, CoordinationClientError> {
        match self.request(Request::Multi(ops)).await? {
            Response::Multi(results) => Ok(results),
            _ => Err(CoordinationClientError::WrongAnswer),
        }
    }

    /// Completes when the member has applied everything that was committed at the time of the
    /// request.
    pub async fn sync(&self) -> Result<(), CoordinationClientError> {
        self.request(Request::Sync).await.map(drop)
    }

    /// Reports this machine's clock, and returns those of the member and of its other clients;
    /// empty if the member's version does not support this.
    pub async fn compare_clocks(
        &self,
        wall_time_ms: i64,
    ) -> Result<Vec<i64>, CoordinationClientError> {
        match self.request(Request::CompareClocks { wall_time_ms }).await {
            Ok(Response::Clocks { wall_times_ms }) => Ok(wall_times_ms),
            Ok(_) => Err(CoordinationClientError::WrongAnswer),
            Err(CoordinationClientError::Refused(CoordinationError::Unimplemented)) => {
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// The status of the connected member.
    pub async fn status(&self) -> Result<MemberStatus, CoordinationClientError> {
        match self.request(Request::Status).await? {
            Response::Status(status) => Ok(*status),
            _ => Err(CoordinationClientError::WrongAnswer),
        }
    }
}
