//! Checks the depth of a syntax tree, and wraps the expressions that need a run-time check in guards.

use std::mem;

use vrl::{
    parser::ast::{
        Abort, Assignment, AssignmentTarget, Block, Container, Expr, FunctionArgument, FunctionCall, FunctionClosure,
        Group, Ident, IfStatement, Literal, Node, Not, Op, Opcode, Predicate, Program, Query, QueryTarget, Return,
        RootExpr, Unary,
    },
    prelude::Function,
};

use crate::{
    LimitError,
    check::{Check, check_range},
    check_depth, check_path, guard,
    source::SourceError,
};

/// The limit on the depth of the tree. Each operator of a chain and each `else if` is a level.
const MAX_TREE_DEPTH: usize = 1024;
/// The limit on nested closures. VRL copies a closure twice per level.
const MAX_CLOSURE_DEPTH: usize = 12;
/// Nested calls get a guard that caches their type at every multiple of this depth.
const TYPE_CACHE_INTERVAL: usize = 6;
/// The same for chains of operators and branches, whose types VRL recomputes at every link.
const CHAIN_CACHE_INTERVAL: usize = 24;
/// The limit on a call of `match_datadog_query`, whose matcher recurses over the query.
const MAX_DATADOG_QUERY_BYTES: isize = 64 << 10;
/// The grok filters that build nested values.
const GROK_FILTERS: [&str; 5] = ["json", "xml", "rubyhash", "keyvalue", "querystring"];

/// A rewritten program and the checks that its guards refer to.
pub(crate) struct GuardedProgram {
    pub(crate) ast: Program,
    pub(crate) checks: Vec<Check>,
}

pub(crate) fn rewrite(
    source: &str,
    ast: Program,
    functions: &[Box<dyn Function>],
) -> Result<GuardedProgram, SourceError> {
    // Patterns may come from variables and files, so the whole source is searched.
    let is_used = |name: &&str| {
        source
            .match_indices(name)
            .any(|(at, _)| source[..at].trim_end().ends_with([':', '(', ',']))
    };
    let mut rewriter = Rewriter {
        functions,
        has_grok_filters: source.contains("alias_sources") || GROK_FILTERS.iter().any(is_used),
        ..Rewriter::default()
    };
    let mut root = |root| match root {
        RootExpr::Expr(expr) => RootExpr::Expr(rewriter.expr(expr)),
        error => error,
    };
    let ast = Program(ast.into_iter().map(|node| node.map(&mut root)).collect());
    let checks = rewriter.checks;
    rewriter.error.map_or(Ok(GuardedProgram { ast, checks }), Err)
}

#[derive(Default)]
struct Rewriter<'a> {
    functions: &'a [Box<dyn Function>],
    has_grok_filters: bool,
    checks: Vec<Check>,
    /// The first limit exceeded. Nothing is visited after it.
    error: Option<SourceError>,
    depth: usize,
    call_depth: usize,
    closure_depth: usize,
    /// The offset of the last `break` or `return`. Neither can leave a guard's closure.
    last_jump: Option<usize>,
}

impl Rewriter<'_> {
    fn require(&mut self, result: Result<(), LimitError>, offset: usize) {
        if let Err(error) = result {
            self.error.get_or_insert(error.at(offset));
        }
    }

    fn guard(&mut self, expr: Node<Expr>, check: Check) -> Node<Expr> {
        if self.last_jump.is_some_and(|offset| offset >= expr.start()) {
            return expr;
        }
        let span = expr.span();
        Node::new(span, Expr::FunctionCall(Node::new(span, self.guard_call(expr, check))))
    }

    fn guard_call(&mut self, expr: Node<Expr>, check: Check) -> FunctionCall {
        let span = expr.span();
        let index = Expr::Literal(Node::new(span, Literal::Integer(self.checks.len() as i64)));
        self.checks.push(check);
        let argument = FunctionArgument {
            ident: None,
            expr: Node::new(span, index),
        };
        let closure = FunctionClosure {
            variables: Vec::new(),
            block: Node::new(span, Block(vec![expr])),
        };
        FunctionCall {
            ident: Node::new(span, Ident::new(guard::NAME)),
            abort_on_error: false,
            arguments: vec![Node::new(span, argument)],
            closure: Some(Node::new(span, closure)),
        }
    }

    fn expr(&mut self, node: Node<Expr>) -> Node<Expr> {
        // A string template is compiled to a chain of `+`.
        let chain = match node.inner() {
            Expr::Literal(literal) if let Literal::String(template) = literal.inner() => template.0.len(),
            _ => 0,
        };
        self.require(
            check_depth("the chain of operators or branches", self.depth + chain, MAX_TREE_DEPTH),
            node.start(),
        );
        if self.error.is_some() {
            return node;
        }
        self.depth += 1;
        let node = node.map(|expr| self.children(expr));
        self.depth -= 1;
        match node.inner() {
            // The whole assignment is guarded, so that the error it captures keeps VRL's wording.
            Expr::Assignment(assignment)
                if self.closure_depth > 0 && matches!(assignment.inner(), Assignment::Infallible { .. }) =>
            {
                self.guard(node, Check::Value)
            }
            Expr::IfStatement(_) | Expr::Op(_) if (self.depth + 1).is_multiple_of(CHAIN_CACHE_INTERVAL) => {
                self.guard(node, Check::None)
            }
            _ => node,
        }
    }

    fn children(&mut self, expr: Expr) -> Expr {
        match expr {
            Expr::Literal(_) | Expr::Variable(_) => expr,
            Expr::Container(node) => Expr::Container(node.map(|container| self.container(container))),
            Expr::IfStatement(node) => Expr::IfStatement(node.map(|statement| self.if_statement(statement))),
            Expr::Op(node) => Expr::Op(node.map(|op| self.op(op))),
            Expr::Assignment(node) => Expr::Assignment(node.map(|assignment| self.assignment(assignment))),
            Expr::Query(node) => Expr::Query(node.map(|query| self.query(query))),
            Expr::FunctionCall(node) => Expr::FunctionCall(Node::new(node.span(), self.call(node))),
            Expr::Unary(node) => Expr::Unary(node.map(|Unary::Not(not)| {
                Unary::Not(not.map(|not| {
                    let (sign, operand) = not.take();
                    Not::new(sign.span(), self.expr(*operand))
                }))
            })),
            Expr::Abort(node) => Expr::Abort(node.map(|abort| Abort {
                message: abort.message.map(|message| Box::new(self.expr(*message))),
            })),
            Expr::Return(node) => {
                self.last_jump = self.last_jump.max(Some(node.start()));
                Expr::Return(node.map(|statement| Return {
                    expr: Box::new(self.expr(*statement.expr)),
                }))
            }
            Expr::Break(ref node) => {
                self.last_jump = self.last_jump.max(Some(node.start()));
                expr
            }
        }
    }

    fn list<T: FromIterator<Node<Expr>>>(&mut self, exprs: impl IntoIterator<Item = Node<Expr>>) -> T {
        exprs.into_iter().map(|expr| self.expr(expr)).collect()
    }

    fn block(&mut self, node: Node<Block>) -> Node<Block> {
        node.map(|block| Block(self.list(block)))
    }

    fn container(&mut self, container: Container) -> Container {
        match container {
            Container::Group(node) => Container::Group(Box::new(node.map(|group| Group(self.expr(group.0))))),
            Container::Block(node) => Container::Block(self.block(node)),
            Container::Array(node) => Container::Array(node.map(|array| self.list(array))),
            Container::Object(node) => Container::Object(
                node.map(|object| object.into_iter().map(|(key, value)| (key, self.expr(value))).collect()),
            ),
        }
    }

    fn if_statement(&mut self, statement: IfStatement) -> IfStatement {
        IfStatement {
            predicate: statement.predicate.map(|predicate| match predicate {
                Predicate::One(expr) => Predicate::One(Box::new(self.expr(*expr))),
                Predicate::Many(exprs) => Predicate::Many(self.list(exprs)),
            }),
            if_node: self.block(statement.if_node),
            else_node: statement.else_node.map(|block| self.block(block)),
        }
    }

    fn op(&mut self, Op(left, opcode, right): Op) -> Op {
        let (mut left, mut right) = (self.expr(*left), self.expr(*right));
        if *opcode == Opcode::Mul && self.error.is_none() && !(is_number(&left) && is_number(&right)) {
            left = self.guard(left, Check::FirstOperand);
            right = self.guard(right, Check::Factor);
        }
        Op(Box::new(left), opcode, Box::new(right))
    }

    fn assignment(&mut self, assignment: Assignment) -> Assignment {
        match assignment {
            Assignment::Single { target, op, expr } => {
                self.target(&target);
                let mut expr = self.expr(*expr);
                if self.closure_depth > 0 {
                    expr = self.guard(expr, Check::Value);
                }
                Assignment::Single {
                    target,
                    op,
                    expr: Box::new(expr),
                }
            }
            Assignment::Infallible { ok, err, op, expr } => {
                self.target(&ok);
                self.target(&err);
                let expr = Box::new(self.expr(*expr));
                Assignment::Infallible { ok, err, op, expr }
            }
        }
    }

    fn target(&mut self, target: &Node<AssignmentTarget>) {
        let path = match target.inner() {
            AssignmentTarget::Query(query) => query.path.inner(),
            AssignmentTarget::Internal(_, Some(path)) => path,
            AssignmentTarget::External(Some(target)) => &target.path,
            _ => return,
        };
        self.require(check_path(path), target.start());
    }

    fn query(&mut self, Query { target, path }: Query) -> Query {
        self.require(check_path(&path), path.start());
        let span = target.span();
        let target = target.map(|target| match target {
            QueryTarget::FunctionCall(call) => QueryTarget::FunctionCall(self.call(Node::new(span, call))),
            QueryTarget::Container(container) => QueryTarget::Container(self.container(container)),
            other => other,
        });
        Query { target, path }
    }

    fn call(&mut self, node: Node<FunctionCall>) -> FunctionCall {
        let (span, mut call) = node.take();
        if call.ident.as_deref() == "match_datadog_query" {
            let length = span.range().len() as i64;
            self.require(
                check_range("the length of the query", length, MAX_DATADOG_QUERY_BYTES),
                span.start(),
            );
        }
        let keywords = self.keywords(&call);
        // A literal replacement or separator grows the result by a constant factor only.
        let inserts_data =
            call.arguments.iter().zip(&keywords).any(|(argument, keyword)| {
                matches!(*keyword, "with" | "separator") && !is_constant_text(&argument.expr)
            });
        self.call_depth += 1;
        for (argument, keyword) in mem::take(&mut call.arguments).into_iter().zip(&keywords) {
            let check = self
                .argument_check(&call.ident, keyword, &keywords)
                .or_else(|| insertion_check(&call.ident, keyword).filter(|_| inserts_data));
            call.arguments.push(argument.map(|FunctionArgument { ident, expr }| {
                let mut expr = self.expr(expr);
                if let Some(check) = check {
                    expr = self.guard(expr, check);
                }
                FunctionArgument { ident, expr }
            }));
        }
        let needs_cache = self.call_depth.is_multiple_of(TYPE_CACHE_INTERVAL);
        self.call_depth -= 1;
        call.closure = call.closure.map(|node| node.map(|closure| self.closure(closure)));
        let check = if self.has_grok_filters && call.ident.as_deref() == "parse_groks" {
            Check::GrokResult
        } else if needs_cache {
            Check::None
        } else {
            return call;
        };
        self.guard_call(Node::new(span, Expr::FunctionCall(Node::new(span, call))), check)
    }

    fn closure(&mut self, FunctionClosure { variables, block }: FunctionClosure) -> FunctionClosure {
        self.closure_depth += 1;
        self.require(
            check_depth("the closure", self.closure_depth, MAX_CLOSURE_DEPTH),
            block.start(),
        );
        let outer_jump = self.last_jump;
        let block = self.block(block);
        self.last_jump = outer_jump;
        self.closure_depth -= 1;
        FunctionClosure { variables, block }
    }

    /// Returns the parameter of each argument as VRL assigns them; empty where there is none.
    fn keywords(&self, call: &FunctionCall) -> Vec<&'static str> {
        let function = self
            .functions
            .iter()
            .find(|function| function.identifier() == call.ident.as_deref());
        let parameters = function.map(|function| function.parameters()).unwrap_or_default();
        let mut next = 0;
        let mut keyword = |argument: &FunctionArgument| {
            let index = match &argument.ident {
                Some(name) => parameters
                    .iter()
                    .position(|parameter| parameter.keyword == name.as_deref())?,
                None => next,
            };
            next += usize::from(index == next);
            Some(parameters.get(index)?.keyword)
        };
        call.arguments
            .iter()
            .map(|argument| keyword(argument).unwrap_or_default())
            .collect()
    }

    fn argument_check(&self, function: &str, keyword: &str, given: &[&str]) -> Option<Check> {
        Some(match (function, keyword) {
            ("parse_xml", "value") => Check::Xml,
            ("parse_ruby_hash", "value") => Check::RubyHash,
            ("parse_yaml", "value") => Check::Yaml,
            ("parse_groks", "value") if self.has_grok_filters => Check::GrokInput,
            ("unflatten", "value") if given.contains(&"separator") => Check::FirstOperand,
            ("unflatten", "value") => Check::DottedKeys,
            ("unflatten", "separator") => Check::Separator,
            ("set", "path") => Check::Path,
            ("decode_gzip", "value") => Check::Gzip,
            ("decode_zlib", "value") => Check::Zlib,
            ("decode_zstd", "value") => Check::Zstd,
            ("decode_snappy", "value") => Check::Snappy,
            ("decode_lz4", "value") => Check::Lz4,
            ("decode_lz4", "buf_size") => Check::BufferSize,
            ("decode_lz4", "prepended_size") => Check::Lz4SizeFlag,
            ("format_number", "scale") => Check::Scale,
            ("zip", "array_0") if given.len() == 1 => Check::ZipArrays,
            _ => return None,
        })
    }
}

/// Returns the check for a function that inserts one argument many times into another.
fn insertion_check(function: &str, keyword: &str) -> Option<Check> {
    Some(match (function, keyword) {
        ("replace" | "join", "value") => Check::FirstOperand,
        ("replace", "with") => Check::SecondOperand,
        ("replace", "pattern") => Check::ReplacePattern,
        ("join", "separator") => Check::JoinSeparator,
        _ => return None,
    })
}

fn is_constant_text(expr: &Expr) -> bool {
    let Expr::Literal(literal) = expr else { return false };
    !matches!(literal.inner(), Literal::String(template) if !template.0.is_empty() && template.as_literal_string().is_none())
}

/// Returns whether the syntax alone shows that an expression is a number.
fn is_number(expr: &Expr) -> bool {
    match expr {
        Expr::Literal(literal) => matches!(literal.inner(), Literal::Integer(_) | Literal::Float(_)),
        Expr::FunctionCall(call) => {
            matches!(
                call.ident.as_deref(),
                "int" | "float" | "to_int" | "to_float" | "parse_int" | "parse_float"
            )
        }
        Expr::Container(container) => matches!(container.inner(), Container::Group(group) if is_number(&group.0)),
        Expr::Op(op) => is_number(&op.0) && is_number(&op.2),
        _ => false,
    }
}
